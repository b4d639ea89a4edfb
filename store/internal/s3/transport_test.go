package s3

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
)

const slowSize = 300 << 10

// serveSlowly answers one request at 4 KiB/s, and moves at most limit bytes.
func serveSlowly(ctx context.Context, conn net.Conn, limit int) {
	defer conn.Close()
	request, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return // A client whose timeout ends just now closes its new connection unused.
	}
	piece := make([]byte, 4<<10)
	const header = "HTTP/1.1 200 OK\r\nConnection: close\r\nETag: 1\r\nLast-Modified: Mon, 02 Jan 2006 15:04:05 GMT\r\nContent-Length: %d\r\n\r\n"
	if request.Method == "GET" {
		fmt.Fprintf(conn, header, slowSize)
	}
	for range limit / len(piece) {
		time.Sleep(time.Second)
		if request.Method == "GET" {
			conn.Write(piece)
		} else {
			io.ReadFull(request.Body, piece)
		}
	}
	if request.Method == "PUT" && limit == slowSize {
		fmt.Fprintf(conn, header, 0)
	}
	<-ctx.Done()
}

func TestOnlyALackOfProgressEndsATransfer(t *testing.T) {
	for limit, want := range map[int]error{slowSize: nil, slowSize / 2: disk.ErrUnavailable} {
		synctest.Test(t, func(t *testing.T) {
			transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
				client, server := net.Pipe()
				go serveSlowly(t.Context(), server, limit)
				return &watchedConn{Conn: client}, nil
			}}
			b := &Bucket{name: "tape"}
			b.protection.Store(new(protection))
			b.client = Must(minio.New("store.invalid", &minio.Options{Region: "here", Transport: transport, MaxRetries: 1}))
			_, err := b.ReadNow(t.Context(), Object{Key: "key", Size: slowSize})
			WantError(t, err, want)
			WantError(t, b.Create(t.Context(), "key", make([]byte, slowSize)), want)
		})
	}
}
