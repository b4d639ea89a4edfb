package export

import (
	"strings"
	"testing"
)

func TestASymbolIsNoFormula(t *testing.T) {
	for name, want := range map[string]string{"=1+1": "'=1+1", "+A": "'+A", "-5": "'-5", "@A,B": `"'@A,B"`, "BRK-A": "BRK-A"} {
		var out strings.Builder
		e := newCSV(&out, []column{{name: "symbol", cell: symbol}, {name: "size", cell: signed}}).newEncoder()
		if err := e.encode([]row{{numbers: [7]int64{-7}, symbol: name}}); err != nil {
			t.Fatal(err)
		}
		if err := e.commit(); err != nil || out.String() != "symbol,size\n"+want+",-7\n" {
			t.Errorf("%s: %q, %v", name, out.String(), err)
		}
	}
}
