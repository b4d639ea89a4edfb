package bucket

import (
	"encoding/json"
	"fmt"
	"path"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/history"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestABucketSkipsAdditionsAndRefusesANewerFormat(t *testing.T) {
	server := startBucket(t)
	Check(newNode(plainURL).upload(1, 101))
	line := func(object string) []byte { return append(Must(history.Line("", json.RawMessage(object))), '\n') }
	other := strings.Repeat("ab", 16)
	for _, key := range []string{other + "/archive.json", auditKey(other, 0), other + "/c/S@1/000001-1-2.seal"} {
		server.Put(s3test.Plain, key, line(`{"format":5,"needs":"2.3.0"}`))
		_, err := Open(plainURL, Options{})
		WantError(t, err, compat.ErrNewer)
		Equal(t, "it names the version", strings.Contains(fmt.Sprint(err), "moldtape 2.3.0"), true)
		server.Remove(s3test.Plain, key)
	}

	segment := server.Objects(s3test.Plain, ".sst")[0].Key
	for _, key := range []string{"x.later", path.Dir(segment) + "/x.later", sibling(segment, ".later")} {
		server.Put(s3test.Plain, key, []byte("x"))
	}
	server.Rewrite(s3test.Plain, sibling(segment, sealSuffix), func(seal []byte) []byte {
		members, _, _ := strings.Cut(string(seal), `"crc"`)
		return line(members + `"later":1}`)
	})
	Equal(t, "sound", verified(t, plainURL).Verdict.Sound(), true)
	Check(prune(plainURL, Options{}))
	Equal(t, "segments", len(server.Objects(s3test.Plain, ".sst")), 0)
	Equal(t, "unknown objects", len(server.Objects(s3test.Plain, ".later")), 3)
}
