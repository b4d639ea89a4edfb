package importer

import (
	"bytes"
	"fmt"
	"path/filepath"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// Nasdaq publishes each day as a BinaryFILE, with names such as S013020-v50.txt.gz,
// 01302020.NASDAQ_ITCH50.gz and 20200130.BX_ITCH_50.gz. The content gives the format,
// and the name gives the session.
//
// The importer is the state of one import. im.Session and im.FirstSeq are the user's options, and im.nextSeq is the number for
// the next message, because a BinaryFILE has no sequence numbers.

// sniffSize is the number of bytes from which a format is detected.
const sniffSize = 4 << 10

// beginsWithITCH reports whether head is the beginning of a BinaryFILE with ITCH 5.0.
func beginsWithITCH(head []byte) bool {
	var sample [][]byte
	for r := capfile.NewBinaryReader(bytes.NewReader(head)); ; {
		msg, err := r.Next()
		if err != nil {
			return fields.AreITCH(sample)
		}
		sample = append(sample, bytes.Clone(msg))
	}
}

// isDayOfITCH reports whether f holds ITCH messages, which have their time of day, and its date is known too.
func (im *importer) isDayOfITCH(f *file) bool {
	_, hasDate := im.sessionOf(f)
	head, _ := f.head() // The import reports the error.
	return hasDate && beginsWithITCH(head)
}

// sessionOf returns a name such as 20200130. It ends with BX or PX for the markets BX and PSX. The result is false if the file's
// name has no date, unless AssumesDate lets the modification time stand in for it.
func (im *importer) sessionOf(f *file) (moldcast.Session, bool) {
	day, hasDate := dateInName(f.Name)
	if !hasDate {
		day, hasDate = f.modified.In(fields.NewYork()), im.AssumesDate
	}
	name := day.Format("20060102") + string(fields.MarketIn(filepath.Base(f.Name)))
	session, _ := moldcast.ParseSession(name) // It has at most 10 characters.
	return session, hasDate
}

// checkSessionNames fails unless the name of each message file (BinaryFILE or ndjson) gives a session of its own.
func (im *importer) checkSessionNames() error {
	nameOf := map[moldcast.Session]string{}
	for _, f := range im.files {
		session, ok := im.sessionOf(f)
		switch {
		case f.Format.HasFrames(): // The packets of a pcap name their sessions.
			continue
		case !ok:
			return UsageError("--session NAME is required, because binaryfile and ndjson hold no session name, and the name " + f.Name + " has no date")
		case nameOf[session] != "":
			return UsageError(fmt.Sprintf("%s and %s have the same date; want --session NAME if they are parts of one session, or else one import for each",
				nameOf[session], f.Name))
		}
		nameOf[session] = f.Name
	}
	return nil
}

// beginSession returns the session of a message file. Only the files of --session continue each other's numbers.
func (im *importer) beginSession(f *file) moldcast.Session {
	if im.Session != nil {
		return *im.Session
	}
	im.nextSeq = max(im.FirstSeq, 1)
	session, _ := im.sessionOf(f)
	return session
}
