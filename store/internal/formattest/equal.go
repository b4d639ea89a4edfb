package formattest

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// Equal ends the test with a diff unless got equals want. The options add to these rules:
//   - An empty slice or map equals nil.
//   - Errors are compared with errors.Is.
//   - Times must be the same instant with the same offset from UTC, because the offset is stored and printed.
//   - The unexported fields of moldtape's own types are compared too.
func Equal[T any](t Failer, what string, got, want T, opts ...cmp.Option) {
	t.Helper()
	if diff := cmp.Diff(want, got, defaultOptions, cmp.Options(opts)); diff != "" {
		t.Fatalf("%s (-want +got):\n%s", what, diff)
	}
}

var defaultOptions = cmp.Options{
	cmpopts.EquateEmpty(),
	cmpopts.EquateErrors(),
	cmpopts.EquateComparable(netip.Addr{}, netip.AddrPort{}, netip.Prefix{}),
	cmp.Comparer(sameTime),
	cmp.Exporter(isOwnType),
}

func sameTime(a, b time.Time) bool {
	_, offsetA := a.Zone()
	_, offsetB := b.Zone()
	return a.Equal(b) && offsetA == offsetB
}

func isOwnType(t reflect.Type) bool {
	return strings.HasPrefix(t.PkgPath(), "github.com/moldtape/moldtape/")
}

// Strings returns the text that a user sees for each value, such as "5..9 (damaged)" for a hole.
func Strings[T fmt.Stringer](values []T) (texts []string) {
	for _, v := range values {
		texts = append(texts, v.String())
	}
	return texts
}
