package secondreader

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
)

// readLogs returns the events of all nodes by time. It puts the node before each name, which gives a part.
func readLogs(fsys fs.FS) (log []event) {
	texts := map[string][]byte{}
	for _, key := range glob(fsys, "*/audit-*.log") {
		node := path.Dir(key)
		check(key == fmt.Sprintf("%s/audit-%012d.log", node, len(texts[node])), "gap before "+key)
		texts[node] = append(texts[node], read(fsys, key)...)
	}
	for _, key := range slices.Concat(glob(fsys, "holds/*.copy"), glob(fsys, "bundles/*.bundle")) {
		var node string
		var offset, size int
		must(fmt.Sscanf(path.Base(key), "%32s-%d-%d", &node, &offset, &size))
		check(bytes.Equal(read(fsys, key), texts[node][offset:offset+size]), key+" differs from the log")
	}
	for node, text := range texts {
		for _, e := range parseChain[event](text) {
			e.Session = node + "/" + withTake(e.Session)
			for i, r := range e.Recordings {
				e.Recordings[i].Session = node + "/" + withTake(r.Session)
			}
			log = append(log, e)
		}
	}
	slices.SortStableFunc(log, func(a, b event) int { return a.Time.Compare(b.Time) })
	return log
}

func readPart(fsys fs.FS, part string, log []event) (r *recording, patches []string) {
	r = newRecording()
	r.held = isHeld(log, func(e event) bool { return cmp.Or(e.File, e.Session) == part })
	for _, key := range glob(fsys, part+"/found-*.json") {
		r.faulty = len(parseLine[found](read(fsys, key)).Faults) > 0
	}
	hashes := inventory(log, part)
	for _, seal := range glob(fsys, part+"/*.seal") {
		s := parseLine[*summary](read(fsys, seal))
		check(s.SHA256 == hashes[s.Number], seal+" differs from the log")
		patches = append(patches, s.Patches...)
		key := strings.TrimSuffix(seal, ".seal") + ".sst"
		pruned := slices.ContainsFunc(log, func(e event) bool { return e.Event == "prune" && e.File == key })
		if file, err := fs.ReadFile(fsys, key); pruned && errors.Is(err, fs.ErrNotExist) {
			r.addPruned(s)
		} else {
			r.addSegment(s, must(file, err))
		}
	}
	return r, patches
}

// uploadedParts returns the parts in the order of their first upload.
func uploadedParts(log []event) (parts []string) {
	for _, e := range log {
		for _, r := range e.Recordings {
			if e.Event == "uploaded" && !slices.Contains(parts, r.Session) {
				parts = append(parts, r.Session)
			}
		}
	}
	return parts
}

// readBucket returns the recordings by their names with the take.
func readBucket(fsys fs.FS) map[string]*recording {
	for _, key := range glob(fsys, "*/archive.json") {
		parseLine[any](read(fsys, key))
	}
	log := readLogs(fsys)
	parts := uploadedParts(log)
	check(len(parts) == len(glob(fsys, "*/*/*@*")), "a part is not in the log")
	all := map[string]*recording{}
	owners := map[string]*recording{}
	for i, part := range parts {
		r, patches := readPart(fsys, part, log)
		node, name, _ := strings.Cut(part, "/")
		session, take, _ := strings.Cut(name, "@")
		match := slices.IndexFunc(parts[:i], func(other string) bool {
			peer := !strings.HasPrefix(other, node) && strings.Contains(other, "/"+session+"@")
			return slices.Contains(patches, other) || peer && r.agrees(owners[other])
		})
		if match >= 0 {
			owners[part] = owners[parts[match]]
			owners[part].join(r)
			continue
		}
		for n := fileNumber(take); all[name] != nil; n++ {
			name = fmt.Sprintf("%s@%d", session, n)
		}
		all[name] = r
		owners[part] = r
	}
	return all
}

// agrees reports whether the feeds and the last common messages are equal.
func (r *recording) agrees(other *recording) bool {
	common := slices.DeleteFunc(r.sequences(), func(seq uint64) bool { return other.packets[seq] == nil })
	for _, seq := range common[max(0, len(common)-65536):] {
		if !bytes.Equal(r.message(seq), other.message(seq)) {
			return false
		}
	}
	return len(common) > 0 && r.facts.Feed == other.facts.Feed
}

// join adds a part that was uploaded later. The first part with marks gives all marks.
func (r *recording) join(later *recording) {
	maps.Copy(later.packets, r.packets)
	r.packets = later.packets
	r.facts.unite(later.facts)
	r.pruned = append(r.pruned, later.pruned...)
	r.held = r.held || later.held
	r.faulty = r.faulty || later.faulty
	if len(r.marks) == 0 {
		r.marks = later.marks
	}
}
