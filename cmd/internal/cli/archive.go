package cli

import (
	"cmp"
	"os"
	"os/user"
	"slices"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/moldcast/scratch"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// storeOptions adds the log, the cache, the protection of objects and the name of this host to local.
func (e *env) storeOptions(local store.Options) bucket.Options {
	o := e.cfg.WithCache(local)
	o.Log = e.log
	o.ObjectLock = e.cfg.ObjectLock
	o.Encryption = e.cfg.Encryption
	o.Node, _ = os.Hostname() // Without a name, the seals name no node.
	return o
}

// withArchive opens the archive for reading while use runs.
func (e *env) withArchive(use func(*store.Archive) error) error { return e.withNamed(nil, use) }

// readOptions are for a command that needs only the named recordings, or all if there is no name.
func (e *env) readOptions(names []string) bucket.Options {
	o := e.storeOptions(store.Options{})
	o.Interrupt = e.interrupt
	if !slices.ContainsFunc(names, when.MeansTime) {
		o.Names = names
	}
	return o
}

// withNamed is withArchive, but a bucket may hide the recordings with other names.
func (e *env) withNamed(names []string, use func(*store.Archive) error) error {
	o := e.readOptions(names)
	o.URL = e.cfg.URL
	a, err := bucket.Open(e.cfg.ArchiveName(), o)
	if err != nil {
		return suggestImport(err, names)
	}
	useErr := suggestImport(use(a), names)
	closeErr := a.Close()
	return cmp.Or(useErr, closeErr)
}

// openBatch opens or creates the archive for a job that can wait for the disk.
func (e *env) openBatch() (*store.Archive, error) {
	return e.cfg.OpenWriter(e.batchOptions())
}

func (e *env) batchOptions() bucket.Options {
	const journalSize = 128 << 20 // The other cores have nothing to seal until the first journal is finished.
	return e.storeOptions(store.Options{Batch: true, Sync: time.Second, SegmentSize: journalSize})
}

// openRepair opens the archive that receives a repair of v. For a bucket it is a temporary one.
func (e *env) openRepair(v *store.View) (a *store.Archive, remove func(), err error) {
	if !e.cfg.InBucket() {
		a, err = e.openBatch()
		return a, func() {}, err
	}
	dir, remove, err := scratch.Dir("")
	if err != nil {
		return nil, func() {}, err
	}
	a, err = bucket.OpenPatch(v, dir, e.batchOptions())
	return a, remove, err
}

// warnFault warns if damage may have made the description of a recording incomplete.
func (e *env) warnFault(info store.Info) {
	if info.Fault != "" {
		e.notef("moldtape: %v: %s; run `moldtape verify`", info.Ref(), info.Fault)
	}
}

// warnPartial warns if a recording may have more messages than a command reads.
func (e *env) warnPartial(info store.Info) {
	e.warnFault(info)
	if info.State == store.Live && info.Messages > 0 {
		e.notef("moldtape: %v is still being recorded; its newest message is %d", info.Ref(), info.HeadSeq-1)
	}
}

// who returns USER@HOST for the audit log.
func who() string {
	name := os.Getenv("USER")
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	if caller := os.Getenv("SUDO_USER"); caller != "" {
		name = caller + " as " + name
	}
	if host, _ := os.Hostname(); host != "" {
		name += "@" + host
	}
	return name
}
