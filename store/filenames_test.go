package store_test

import (
	"testing"

	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestFileNamesAreLegalAndDistinctOnWindows(t *testing.T) {
	names := store.FileNames{}
	for _, c := range [][2]string{
		{"itch", "itch"}, {"Itch", "%49%74%63%68"}, {"ITCH", "%49%54%43%48"}, {"itch", "itch"}, {"Itch", "%49%74%63%68"},
		{"239.1.1.1:26400", "239.1.1.1%3A26400"}, {`a<>"\|?*@1`, "a%3C%3E%22%5C%7C%3F%2A@1"}, {"end.", "end%2E"},
		{"aux", "%61%75%78"}, {"COM1.2@1", "%43%4F%4D1.2@1"}, {"nul.%2F", "%6E%75%6C.%2F"}, {"console", "console"},
	} {
		Equal(t, c[0], names.Of(c[0]), c[1])
	}
}
