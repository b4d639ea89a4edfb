package cache_test

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func newView(t *testing.T) (*Disk, *store.View) {
	d := NewDisk()
	a := d.Writer()
	t.Cleanup(func() { a.Close() })
	AddSegment(a, Day1, 1, 10)
	return d, Must(a.LoadOne(Day1, store.FilesOnly))
}

func TestFilesAreListedBySequenceReadAndRemoved(t *testing.T) {
	d, v := newView(t)
	for _, q := range []Seq{100, 9, 20} {
		Check(cache.Put(v, cache.File{Seq: q, Label: "a-b"}, fmt.Append(nil, q)))
	}
	interrupted := Day1.File("5-a.books.0123abcd.tmp")
	d.Write(interrupted, []byte("half"))
	files := cache.List(v)
	Equal(t, "files", files, []cache.File{{Seq: 9, Label: "a-b", Bytes: 1}, {Seq: 20, Label: "a-b", Bytes: 2}, {Seq: 100, Label: "a-b", Bytes: 3}})
	Equal(t, "content", string(Must(cache.Read(v, files[1]))), "20")

	Check(cache.RemoveUpTo(v, 20))
	Equal(t, "after RemoveUpTo", cache.List(v), files[2:])
	cache.Remove(v, files[2])
	names := Must(Must(v.Archive().Disk()).List(Day1.Dir()))
	Equal(t, "what is left", names, []string{"000001.sst", "manifest.jsonl"})
}

func TestDamagedFileIsNeverServed(t *testing.T) {
	d, v := newView(t)
	Check(cache.Put(v, cache.File{Seq: 5, Label: "a"}, []byte("books")))
	names := Must(d.List("/a/" + Day1.Dir()))
	name := Day1.File(names[slices.IndexFunc(names, func(name string) bool { return strings.HasSuffix(name, ".books") })])
	intact := d.Read(name)
	refused := func(what string) {
		if content, err := cache.Read(v, cache.List(v)[0]); err == nil {
			t.Errorf("%s: got %q", what, content)
		}
	}
	for bit := range 8 * len(intact) {
		d.Flip(name, bit)
		refused(fmt.Sprint("bit ", bit))
		d.Flip(name, bit)
	}
	for size := range intact {
		d.Write(name, intact[:size])
		refused(fmt.Sprint("size ", size))
	}
}

func TestFailedPutKeepsTheEarlierFile(t *testing.T) {
	d, v := newView(t)
	f := cache.File{Seq: 5, Label: "a"}
	Check(cache.Put(v, f, []byte("old")))
	d.Fail(io.ErrShortWrite, ".books", errorfs.OpFileWrite)
	WantError(t, cache.Put(v, f, []byte("new")), io.ErrShortWrite)
	Equal(t, "content", string(Must(cache.Read(v, cache.List(v)[0]))), "old")
	Equal(t, "files with the segment and the manifest", len(Must(Must(v.Archive().Disk()).List(Day1.Dir()))), 3)
}

func TestFileIsUsedOnlyWithTheMessagesThatItWasMadeFrom(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	Fill(r, 1, 100)
	Check(a.Flush(Ctx))
	Check(cache.Put(r.View(), cache.File{Seq: 50, Label: "a"}, []byte("books")))
	Check(r.Close())
	AddSegment(a, Day1, 100, 200)
	Equal(t, "files after a seal and more messages", len(cache.List(r.View())), 1)

	other := NewDisk()
	b := other.Writer()
	defer b.Close()
	AddSegment(b, Day1, 1, 200)
	for _, name := range Must(d.List("/a/" + Day1.Dir())) {
		if strings.HasSuffix(name, ".books") {
			other.Write(Day1.File(name), d.Read(Day1.File(name)))
		}
	}
	Equal(t, "files of another recording", cache.List(Must(b.LoadOne(Day1, store.FilesOnly))), nil)
}
