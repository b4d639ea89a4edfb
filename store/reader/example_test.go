package reader_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/moldtape/moldtape/store/reader"
)

func Example() {
	r, err := reader.Open("archive", "itch/DAY1")
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close()
	for m, err := range r.Messages(7998) {
		if err != nil { // After a *reader.HoleError, the loop may also continue.
			log.Fatal(err)
		}
		fmt.Printf("message %d has the type %c\n", m.Seq, m.Data[0])
	}
	fmt.Println(r.Verdict())
	// Output:
	// message 7998 has the type A
	// message 7999 has the type D
	// message 8000 has the type A
	// complete
}

func ExampleRecording_Follow() {
	r, err := reader.Open("archive", "itch/latest")
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close()
	from, err := r.SeqAt(time.Now().Add(-time.Minute))
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := context.WithTimeout(context.Background(), 8*time.Hour)
	defer stop()
	for m, err := range r.Follow(ctx, from) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(m.Seq, m.Time)
	}
}
