package main

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
)

// This file compares the size of an archive with compressed pcaps.

// These are the paths that writeArchive and export write.
const archiveDir, pcapFile = "archive", "feed.pcap"

// writeArchive replaces the archive by a sealed one with n messages of a feed.
func writeArchive(feed *bench.Feed, n int) bench.Stored {
	return must(feed.Store(context.Background(), archiveDir, store.Options{}, n))
}

// export writes the archive as a pcap, and returns the CPU time.
func export() time.Duration {
	check(os.RemoveAll(pcapFile))
	return run(moldtape(archiveDir, "export", "BENCH", "-o", pcapFile, "--group", group.String()))
}

// size measures the size of an archive with all its files. It uses a generated feed, and real ones if the variable
// MOLDTAPE_CORPUS names a directory of them. The limit of a row bounds our figure divided by that of the other tool.
func (s *benchmark) size() {
	feed := bench.Generate(s.scaled(200_000), medium.messages)
	writeArchive(feed, feed.Messages)
	export()
	n := float64(feed.Messages)
	s.add(row{
		figure: fmt.Sprintf("size on disk, bytes per message (%s)", medium.name), own: diskBytes(archiveDir) / n,
		tool: "pcap with `zstd -3`", other: compressedBytes(must(os.ReadFile(pcapFile)), "zstd", "-3") / n, lowerIsBetter: true, limit: 0.4,
	})
	corpus := os.Getenv("MOLDTAPE_CORPUS")
	if corpus == "" {
		s.notef("Real ITCH was not measured, because MOLDTAPE_CORPUS is not set.")
		return
	}
	for _, pattern := range []string{"*/nasdaq*.pcap", "*/*.itch"} {
		for _, path := range must(filepath.Glob(filepath.Join(corpus, pattern))) {
			s.sizeOfITCH(must(bench.ReadFile(path, nil, math.MaxInt)))
		}
	}
}

func (s *benchmark) sizeOfITCH(feed *bench.Feed) {
	writeArchive(feed, feed.Messages)
	var messages []byte
	for _, p := range feed.Pieces {
		messages = append(messages, p.Msgs.Framed()...)
	}
	n := float64(feed.Messages)
	s.add(row{
		figure: fmt.Sprintf("the same for %s of real ITCH (%s)", term.Count(feed.Messages, "message"), feed.Name), own: diskBytes(archiveDir) / n,
		tool: "the messages alone with `xz -9e`", other: compressedBytes(messages, "xz", "-9e") / n, lowerIsBetter: true, limit: 1,
	})
}

func compressedBytes(input []byte, compressor, level string) float64 {
	cmd := exec.Command(compressor, level)
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stderr = os.Stderr
	return float64(len(must(cmd.Output())))
}

// diskBytes returns the size of a file, or of all files below a directory.
func diskBytes(path string) (total float64) {
	check(filepath.Walk(path, func(name string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			total += float64(info.Size())
		}
		if os.IsNotExist(err) && name != path { // A running program has deleted it.
			return nil
		}
		return err
	}))
	return total
}
