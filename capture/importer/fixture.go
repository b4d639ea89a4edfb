package importer

import (
	"fmt"
)

// A fixture has the group of its venue, and in some feeds its session name, but other numbers (see moldcast.FixtureSender). It
// must never fill or prove a real recording. So it is stored in a channel of its own, whichever channel the user has named.
// Two fixtures of one day conflict in the same way, so the name of that channel ends with a checksum of the packets.

// fixturePrefix begins the name of such a channel.
const fixturePrefix = "fixture-"

// checkFixtures sets im.fixtureMark. It fails if the files have other packets too, because those would become one stream
// with a fixture of the same group.
func (im *importer) checkFixtures(scans []fileScan) error {
	var fixture, other *file
	var sum uint32
	for _, scan := range scans {
		if scan.hasFixture {
			fixture = scan.file
			sum += scan.fixtureSum
			im.fixtureMark = fmt.Sprintf("-%04x", uint16(sum))
		}
		if scan.hasOthers {
			other = scan.file
		}
	}
	if fixture != nil && other != nil {
		return UsageError(fmt.Sprintf("%s has a fixture, which cannot be read together with the other packets of %s; want only one of the two kinds", fixture.Name, other.Name))
	}
	return nil
}

// apartFromVenue returns the channel for the streams that would belong to the channel name.
func (im *importer) apartFromVenue(name string) string {
	if im.fixtureMark == "" {
		return name
	}
	const room = 35 // It leaves enough of the longest name for the suffix of a unit.
	return fixturePrefix + name[:min(len(name), room)] + im.fixtureMark
}
