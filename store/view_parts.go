package store

import (
	"path"
	"strings"
)

// Several nodes may record the same session and upload it to one bucket, each into its own folder. The View of such a
// recording joins their segments, and File.Rank says from which node each one is. This file separates them again, for the
// jobs that must look at the copy of each node alone, such as a verification.

// A Part is what one node has uploaded of a recording.
type Part struct {
	View *View  // has only the segments of this node, and is never refreshed
	Node string // the folder of the node in the bucket
	Dir  string // the folder of its segments
	URL  string // opens the bucket as an archive of this node alone
}

// Uploader returns the node in whose folder of a bucket the file lies. It is "" for a file of this directory.
func (f File) Uploader() string {
	if !f.isOfBucket() {
		return ""
	}
	node, _, _ := strings.Cut(f.Name, "/")
	return node
}

// Parts returns the parts of a recording by rank, which counts the nodes from 1. A recording of a directory has none.
func (v *View) Parts() (parts []Part) {
	byRank := map[int][]File{}
	sealed := v.Sealed()
	for _, f := range sealed.Files {
		byRank[f.Rank] = append(byRank[f.Rank], f)
	}
	for rank := 1; byRank[rank] != nil; rank++ {
		f := byRank[rank][0]
		private := newPrivateView(v.env, v.ref, Sealed{Files: byRank[rank], Facts: sealed.Facts})
		parts = append(parts, Part{View: private, Node: f.Uploader(), Dir: path.Dir(f.Name), URL: f.Upload.URL + "/" + f.Uploader()})
	}
	return parts
}
