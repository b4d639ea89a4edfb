package cli

import (
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func TestARunningReplayAnswersWithALaterRepair(t *testing.T) {
	t.Parallel()
	archive, r, add := liveRecording(t)
	add(3)
	var out, errs watchedBuffer
	code := make(chan int, 1)
	const flags = " --group 127.0.0.1:9 --speed max --linger 1h --retransmit-listen 127.0.0.1:0 --http 127.0.0.1:0"
	go func() { code <- Main(inUTC("replay S --archive "+archive+flags), nil, &out, &errs) }()
	envtest.Eventually(t, "the hole", func() bool { return strings.Contains(errs.String(), "a hole was skipped") })
	var ready node.Ready
	noError(t, json.Unmarshal([]byte(out.String()), &ready))
	conn, err := net.Dial("udp4", ready.Retransmit)
	noError(t, err)
	defer conn.Close()

	add(2)
	envtest.Eventually(t, "the repaired message", func() bool {
		_, err := conn.Write(moldcast.AppendRequest(nil, moldcast.Request{Session: r.Ref().Session, First: 2, Count: 1}))
		noError(t, err)
		noError(t, conn.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
		n, _ := conn.Read(make([]byte, 100))
		return n > moldcast.HeaderSize
	})
	if answer, err := http.Post("http://"+ready.HTTP+"/stop", "", nil); err == nil { // The replay may end before it answers.
		answer.Body.Close()
	}
	<-code
}
