package config

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// An archive can use an S3 bucket in two ways. With the key bucket, it is a local directory whose sealed segments are also
// uploaded. With archive: s3://..., the bucket is the archive; a writer then still needs a local directory for its journal,
// and gets one below the user's state directory. This file checks these keys, and opens the archive accordingly.
//
// The field Config.URL is the key bucket, and InBucket means the second way.

// ArchiveName returns the directory or the URL of the archive.
func (c *Config) ArchiveName() string {
	return cmp.Or(c.Archive, c.archiveOfShell, "archive")
}

// InBucket reports whether the archive is a bucket.
func (c *Config) InBucket() bool { return bucket.IsURL(c.ArchiveName()) }

// looksLikeURL finds mistyped URLs, which would otherwise become local directories.
var looksLikeURL = regexp.MustCompile(`^[A-Za-z0-9]+:/`)

func (c checker) checkBucket() (faults Faults) {
	check := func(key string, wrong bool, text any) {
		if wrong {
			faults = append(faults, c.faultf(key, ": %v", text))
		}
	}
	archiveErr, bucketErr := bucket.CheckURL(c.ArchiveName()), bucket.CheckURL(c.URL)
	check("archive", looksLikeURL.MatchString(c.ArchiveName()) && archiveErr != nil, archiveErr)
	check("bucket", c.URL != "" && bucketErr != nil, bucketErr)
	check("bucket", c.URL != "" && c.InBucket(), "the archive is a bucket already; remove the key, or make the archive a directory")
	encryptionErr := bucket.CheckEncryption(c.Encryption)
	check("encryption", encryptionErr != nil, encryptionErr)
	for key, isSet := range map[string]bool{"keep_local": c.KeepLocal > 0, "object_lock": c.ObjectLock > 0, "encryption": c.Encryption != ""} {
		check(key, isSet && c.URL == "" && !c.InBucket(), "it has no effect without a bucket; set the key bucket")
	}
	for key, isSet := range map[string]bool{"keep": c.Keep > 0, "max_bytes": c.MaxBytes > 0} {
		check(key, isSet && c.InBucket(), "a capture deletes nothing from a bucket; use `moldtape prune --archive "+c.ArchiveName()+"`")
	}
	return faults
}

// BucketOptions adds the Host, the cache for reads from a bucket, and the protection of new objects,
// to the options of an archive. Without a home directory, the cache is in memory.
func (c *Config) BucketOptions(local store.Options) bucket.Options {
	o := bucket.Options{Options: local, Dial: c.Host.DialStream}
	o.FS = c.Host.FS
	o.Clock = c.Host.Now
	o.Node = c.Host.Name
	o.CacheDir, _ = ownDir("CACHE_DIRECTORY", "XDG_CACHE_HOME", ".cache")
	o.CacheSize = int64(c.CacheSize)
	o.ObjectLock = c.ObjectLock
	o.Encryption = c.Encryption
	return o
}

// WriterOptions adds the keys of uploads to o. If the archive is a bucket, local copies are by default deleted as soon as
// they are uploaded.
func (c *Config) WriterOptions(o bucket.Options) bucket.Options {
	o.URL = c.URL
	o.KeepLocal = c.KeepLocal
	if c.InBucket() {
		o.URL = c.bucketAsArchive()
		o.KeepLocal = cmp.Or(c.KeepLocal, time.Nanosecond) // 0 would keep them for ever.
	}
	return o
}

// OpenWriter opens the archive for writing, with its uploads. If the archive is a
// bucket, the journal needs a local directory. That is the same at each start, so
// that the next process uploads what this one leaves.
func (c *Config) OpenWriter(o bucket.Options) (*store.Archive, error) {
	o = c.WriterOptions(o)
	if !c.InBucket() {
		return bucket.OpenWriter(c.ArchiveName(), o)
	}
	dir, err := c.LocalDir()
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(dir); err != nil { // This URL is used for the first time.
		warnStranded(filepath.Dir(dir), o)
	}
	return bucket.OpenWriter(dir, o)
}

func (c *Config) bucketAsArchive() string { return strings.TrimRight(c.ArchiveName(), "/") }

// LocalDir returns the directory that OpenWriter uses.
func (c *Config) LocalDir() (string, error) {
	if !c.InBucket() {
		return c.ArchiveName(), nil
	}
	state, err := ownDir("STATE_DIRECTORY", "XDG_STATE_HOME", ".local/state")
	if err != nil {
		return "", fmt.Errorf("%s needs a local directory for its journal: %w; set $XDG_STATE_HOME", c.ArchiveName(), err)
	}
	sum := sha256.Sum256([]byte(bucket.Endpoint() + " " + c.bucketAsArchive()))
	return filepath.Join(state, fmt.Sprintf("bucket-%x", sum[:8])), nil
}

// warnStranded names the local directories that still hold messages for another bucket or endpoint. The name of such a
// directory depends on the URL. So once a user has corrected a mistyped URL, no process would upload what was recorded with it.
func warnStranded(state string, o bucket.Options) {
	dirs, _ := fs.Glob(os.DirFS(state), "bucket-*") // The patterns are valid.
	for _, dir := range dirs {
		dir = filepath.Join(state, dir)
		journals, _ := fs.Glob(os.DirFS(dir), "journal/*")
		segments, _ := fs.Glob(os.DirFS(dir), "recordings/*/*/*.sst")
		if len(journals)+len(segments) > 0 {
			o.Log.Warn("a directory for another bucket or endpoint has messages that may not be uploaded; to upload them, run this",
				"command", fmt.Sprintf("moldtape repair RECORDING --archive %s --set bucket=%s", dir, o.URL))
		}
	}
}

// ownDir returns a directory for moldtape's cache or state. systemd and xdg are names of environment variables. In a service,
// the first one has the directory. Otherwise it is "moldtape" below the second one, or else below $HOME/inHome.
func ownDir(systemd, xdg, inHome string) (string, error) {
	if dirs := filepath.SplitList(os.Getenv(systemd)); len(dirs) > 0 {
		return dirs[0], nil
	}
	if base := os.Getenv(xdg); filepath.IsAbs(base) {
		return filepath.Join(base, "moldtape"), nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(home, inHome, "moldtape"), nil
}
