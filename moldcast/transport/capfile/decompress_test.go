package capfile

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"testing"

	"github.com/pierrec/lz4/v4"
	"github.com/ulikunitz/xz"

	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

func TestDecompressReadsMembersAndReportsACut(t *testing.T) {
	pack := func(newWriter func(io.Writer) io.WriteCloser) []byte {
		var b bytes.Buffer
		w := newWriter(&b)
		_, _ = w.Write([]byte("abc"))
		w.Close()
		return b.Bytes()
	}
	const skippable = "\x5a\x2a\x4d\x18\x02\x00\x00\x00xx"
	const longZstd = "\x28\xb5\x2f\xfd\x00\xa8\x19\x00\x00abc" // a window of 2 GiB, and one raw block
	packedLZ4 := pack(func(w io.Writer) io.WriteCloser { return lz4.NewWriter(w) })
	for name, member := range map[string][]byte{
		"xz":             pack(func(w io.Writer) io.WriteCloser { z, _ := xz.NewWriter(w); return z }),
		"lz4":            packedLZ4,
		"skippable lz4":  append([]byte(skippable), packedLZ4...),
		"skippable zstd": []byte(skippable + longZstd),
		"bzip2":          []byte("\x42\x5a\x68\x39\x31\x41\x59\x26\x53\x59\x64\x8c\xbb\x73\x00\x00\x00\x01\x00\x38\x00\x20\x00\x21\x98\x19\x84\x61\x77\x24\x53\x85\x09\x06\x48\xcb\xb7\x30"),
	} {
		read := func(b []byte) (string, error) {
			r, _, done, err := Decompress(bytes.NewReader(b))
			if err != nil {
				return "", err
			}
			defer done()
			content, err := io.ReadAll(r)
			return string(content), err
		}
		if got, err := read(slices.Repeat(member, 2)); got != "abcabc" || err != nil {
			t.Errorf("%s: %q, %v", name, got, err)
		}
		if _, err := read(member[:len(member)-2]); err == nil {
			t.Errorf("%s: a cut is no error", name)
		}
	}
}

func TestFilesOfAnyFormatMayFollowEachOther(t *testing.T) {
	written := func(format Format) []byte {
		var b bytes.Buffer
		w, _ := NewWriter(&b, format)
		_ = w.Write(0x4d3cb2a1*1e9, groupA, []byte("x")) // The seconds equal a magic.
		_ = w.Flush()
		return b.Bytes()
	}
	pcap, pcapng := written(Pcap), written(Pcapng)
	ip := pcap[pcapHeader+pcapRecord+dissect.EtherSize:]
	// This one is big-endian, with microseconds and without a link header.
	other, _ := binary.Append(nil, be, []uint32{magicMicro, 2<<16 | 4, 0, 0, 65535, dissect.LinkRaw, 0x4d3cb2a1, 0, uint32(len(ip)), uint32(len(ip))})
	other = append(other, ip...)
	r, err := NewReader(bytes.NewReader(slices.Concat(pcap, pcap[:pcapHeader], other, pcapng, other, pcap)), dissect.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for frame := int64(1); frame <= 5; frame++ {
		if p, err := r.Next(); err != nil || p.Frame != frame || p.Stamp != 0x4d3cb2a1*1e9 || string(p.Payload) != "x" {
			t.Fatalf("frame %d: %+v, %v", frame, p, err)
		}
	}
	if _, err := r.Next(); err != io.EOF {
		t.Error(err)
	}
}
