package export

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/store/userfile"
)

func writeCompressed(name string, content []byte) error {
	out, err := userfile.Rules{Force: true}.CreateCompressed(name)
	if err != nil {
		return err
	}
	defer out.Discard()
	if _, err := out.Write(content); err != nil {
		return err
	}
	return out.Commit()
}

func compressible(size int) []byte {
	content := make([]byte, size)
	random := rand.New(rand.NewPCG(1, 2))
	for i := 0; i < size; i += 16 {
		content[i] = byte(random.Uint32())
	}
	return content
}

func TestACompressedOutputIsTheSameWithAnyNumberOfCores(t *testing.T) {
	envtest.LongOnly(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, suffix := range []string{".gz", ".zst"} {
		for _, content := range [][]byte{nil, compressible(100), compressible(30 << 20)} {
			var previous []byte
			for _, cores := range []int{1, 2, 8} {
				runtime.GOMAXPROCS(cores)
				name := filepath.Join(t.TempDir(), "out"+suffix)
				if err := writeCompressed(name, content); err != nil {
					t.Fatal(err)
				}
				file, err := os.ReadFile(name)
				if err != nil || len(file) == 0 || previous != nil && !bytes.Equal(file, previous) {
					t.Fatalf("%s of %d bytes differs with %d cores: %v", suffix, len(content), cores, err)
				}
				previous = file
			}
			plain, _, closePlain, err := capfile.Decompress(bytes.NewReader(previous))
			if err != nil {
				t.Fatal(err)
			}
			if got, err := io.ReadAll(plain); err != nil || !bytes.Equal(got, content) {
				t.Errorf("%s of %d bytes has other content: %v", suffix, len(content), err)
			}
			closePlain()
		}
	}
}

func TestACompressedOutputReportsAFullDevice(t *testing.T) {
	envtest.LongOnly(t)
	for _, suffix := range []string{".gz", ".zst"} {
		name := filepath.Join(t.TempDir(), "out"+suffix)
		if err := os.Symlink("/dev/full", name); err != nil {
			t.Fatal(err)
		}
		for _, size := range []int{100, 60 << 20} {
			if err := writeCompressed(name, compressible(size)); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("%s of %d bytes: %v", suffix, size, err)
			}
		}
	}
}
