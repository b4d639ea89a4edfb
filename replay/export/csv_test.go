package export

import (
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
)

func TestNoTextOrNameIsAFormula(t *testing.T) {
	for name, want := range map[string]string{"=1+1": "'=1+1", "+A": "'+A", "-5": "'-5", "@A,B": `"'@A,B"`, "BRK-A": "BRK-A"} {
		var out strings.Builder
		e := newCSV(&out, []column{required(name, text, 0), required("size", signed, 0)}).newEncoder()
		var rs rows
		addRow(&rs, "", []int64{-7}, []string{name})
		if err := e.encode(&rs); err != nil {
			t.Fatal(err)
		}
		if err := e.commit(); err != nil || out.String() != want+",size\n"+want+",-7\n" {
			t.Errorf("%s: %q, %v", name, out.String(), err)
		}
	}
}

func TestADoubleHasItsShortestDigits(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	values := []float64{0, -1.5, 0.0001, 0.00005, 100, 99999999999.9999, 1e11, 1e21, 1.0 / 3}
	for range 10_000 {
		values = append(values, float64(r.Int64N(1e16)>>r.IntN(50))/math.Pow10(r.IntN(7)))
	}
	for _, f := range values {
		if got, want := string(appendDouble([]byte("."), f)), "."+strconv.FormatFloat(f, 'f', -1, 64); got != want {
			t.Fatalf("%s, want %s", got, want)
		}
	}
}
