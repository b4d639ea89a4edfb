package export

import (
	"strings"
	"testing"
)

func TestNoTextOrNameIsAFormula(t *testing.T) {
	for name, want := range map[string]string{"=1+1": "'=1+1", "+A": "'+A", "-5": "'-5", "@A,B": `"'@A,B"`, "BRK-A": "BRK-A"} {
		var out strings.Builder
		e := newCSV(&out, []column{required(name, text, 0), required("size", signed, 0)}).newEncoder()
		var rs rows
		rs.add("", row{[]int64{-7}, []string{name}})
		if err := e.encode(&rs); err != nil {
			t.Fatal(err)
		}
		if err := e.commit(); err != nil || out.String() != want+",size\n"+want+",-7\n" {
			t.Errorf("%s: %q, %v", name, out.String(), err)
		}
	}
}
