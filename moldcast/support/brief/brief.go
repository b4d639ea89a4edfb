// Package brief keeps the lists in errors and reports short.
package brief

import (
	"fmt"
	"strings"
)

// List joins the first items, and counts the others: "a, b and 3 more".
func List(items []string, most int, separator string) string {
	if len(items) <= most {
		return strings.Join(items, separator)
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:most], separator), len(items)-most)
}
