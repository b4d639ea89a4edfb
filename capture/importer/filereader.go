package importer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// A fileReader reads the datagrams of one capture file. An import does that twice: the first pass finds the streams (the
// destinations that carry a feed), and the second one stores them. The second pass merges many files by time: each has a
// fileReader in a queue, and the one with the earliest packet is next. The first call of read opens the file, so only the files
// whose periods overlap are open together.
type fileReader struct {
	im     *importer // the whole import, with its options and its report
	file   *file     // what is known of the file; the first pass finds its period, and any damage
	raw    io.ReadCloser
	reader *capfile.Reader // nil unless the file is open
	count  int             // the calls of read
	packet dissect.Packet  // the last one that was read

	flow *capfile.Flow  // the stream of packet; nil if that is not to be imported
	due  moldcast.Stamp // its place in the queue: the time of packet, or at first the beginning of the file
}

func (s *fileReader) open() (err error) {
	s.raw, err = s.file.open()
	if err != nil {
		return err
	}
	times := s.im.Timestamps
	options := dissect.Options{Checksums: true, File: s.file.number, Timestamps: times.Source, Offset: times.Offset}
	s.reader, err = capfile.NewReader(progressReader{s.raw, s.im}, options)
	if err != nil {
		s.raw.Close()
	}
	return err
}

// read sets s.packet to the next datagram. It ends with io.EOF.
func (s *fileReader) read(ctx context.Context) error {
	if s.count%checkEvery == 0 && ctx.Err() != nil {
		return ctx.Err()
	}
	s.count++
	if s.reader == nil {
		if err := s.open(); err != nil {
			return err
		}
	}
	if err := s.reader.Read(&s.packet); err != nil {
		return err
	}
	// The first pass may have found that the times of this line disagree with those of the other line of its feed.
	if clock := s.im.wrongClocks[s.packet.Dst]; clock != nil {
		clock.Correct(&s.packet)
		s.file.hasWrongClock = true
	}
	return nil
}

// close keeps the reader's findings for the report, and frees the file and its buffers.
func (s *fileReader) close() {
	if s.reader == nil {
		return
	}
	s.file.FrameNotes = s.reader.Notes()
	if s.im.unusedTimes == "" {
		s.im.unusedTimes = s.reader.UnusedTimestamps()
	}
	s.reader.Close()
	s.raw.Close()
	*s = fileReader{}
}

// compare orders the queue. At equal times, the lower line is first, and then the earlier file.
func (s *fileReader) compare(o *fileReader) int {
	return cmp.Or(cmp.Compare(s.due, o.due), cmp.Compare(s.file.highestLine, o.file.highestLine), cmp.Compare(s.file.period.from, o.file.period.from))
}

// reportEnd reports why a file could not be read to its end in either pass.
func (im *importer) reportEnd(ctx context.Context, f *file, err error) {
	if err == io.EOF {
		err = f.damage // the error of the first pass, or nil
	}
	report := &im.report
	bad, isBad := errors.AsType[*capfile.FormatError](err)
	switch {
	case err == nil, ctx.Err() != nil: // The file is complete, or the import was cancelled.
	case !isBad:
		report.faultf(f.Name, "%v; the rest of the file may not be imported", causeOf(err))
	case f.interrupted && (bad.Err == capfile.ErrTruncated || bad.Err == capfile.ErrCompressed): // Ctrl-C has cut a pipe.
		report.notef("%s was interrupted inside a record, at byte %d", f.Name, bad.Pos)
	default:
		problem := strings.TrimSuffix(bad.Err.Error()+": "+bad.Detail, ": ")
		report.faultAt(f, Fault{Position: bad.Pos, Frame: bad.Frame}, problem+"; nothing after this byte is imported")
	}
}
