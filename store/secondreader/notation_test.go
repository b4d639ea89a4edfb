package secondreader

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"

	"github.com/klauspost/compress/zstd"
)

var (
	be     = binary.BigEndian
	le     = binary.LittleEndian
	unzstd = must(zstd.NewReader(nil))
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func check(ok bool, problem string) {
	if !ok {
		panic(problem)
	}
}

func crc(b []byte) uint32   { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }
func hash(b []byte) string  { return fmt.Sprintf("%x", sha256.Sum256(b)) }
func zigzag(n uint64) int64 { return int64(n>>1) ^ -int64(n&1) }

// A cursor holds the bytes that are not read yet.
type cursor []byte

func (c *cursor) take(n int) []byte {
	b := (*c)[:n:n]
	*c = (*c)[n:]
	return b
}

func (c *cursor) u8() byte     { return c.take(1)[0] }
func (c *cursor) u16() int     { return int(be.Uint16(c.take(2))) }
func (c *cursor) u32() uint32  { return be.Uint32(c.take(4)) }
func (c *cursor) u64() uint64  { return be.Uint64(c.take(8)) }
func (c *cursor) stamp() int64 { return int64(c.u64()) }
func (c *cursor) count() int   { return int(c.uv()) }

func (c *cursor) uv() uint64 {
	v, n := binary.Uvarint(*c)
	check(n > 0, "invalid uv")
	c.take(n)
	return v
}

// frame appends each message after its length.
func frame(out []byte, messages ...[]byte) []byte {
	for _, m := range messages {
		out = be.AppendUint16(out, uint16(len(m)))
		out = append(out, m...)
	}
	return out
}

func unframe(c cursor) (messages [][]byte) {
	for len(c) > 0 {
		messages = append(messages, c.take(c.u16()))
	}
	return messages
}

func parse[T any](b []byte) (v T) {
	err := json.Unmarshal(b, &v)
	return must(v, err)
}

func parseLine[T any](line []byte) T {
	suffix := fmt.Appendf(nil, `,"crc":"%08x"}`+"\n", crc(line[:len(line)-19]))
	check(bytes.HasSuffix(line, suffix), "wrong CRC of a line")
	check(parse[struct{ Format int }](line).Format <= 4, "newer format")
	return parse[T](line)
}

func parseChain[T any](b []byte) (lines []T) {
	prev := ""
	for line := range bytes.Lines(b[:bytes.LastIndexByte(b, '\n')+1]) {
		check(bytes.HasPrefix(line, []byte(`{"prev":"`+prev+`",`)), "broken chain")
		lines = append(lines, parseLine[T](line))
		prev = hash(line[:len(line)-1])
	}
	return lines
}
