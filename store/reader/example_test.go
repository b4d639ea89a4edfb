package reader_test

import (
	"fmt"
	"log"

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
