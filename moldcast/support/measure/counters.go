// Package measure has histograms, the quality of the redundant lines (A, B, …) of a recording, and functions for
// structs of counters. It decides nothing, and cmd/internal/httpd makes the metrics.
//
// In a struct of counters, each counter is declared once. An unsigned field is a total, which
// only grows. A signed field is a level, which may also fall. These tags describe a field:
//
//	json     its name in /status; "-" keeps it out of all lists
//	total    its name in the result of Totals, which a stopped node reports, if that is not its name in /status
//
// [Add] and [Totals] use reflection. Do not call them for each datagram.
package measure

import (
	"cmp"
	"reflect"
	"strings"
)

// Add adds each field of v to the same field of sum. The fields must be exported. They
// are integers, or arrays or structs of integers.
func Add[T any](sum *T, v T) { add(reflect.ValueOf(sum).Elem(), reflect.ValueOf(v)) }

func add(sum, v reflect.Value) {
	switch {
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			add(sum.Field(i), v.Field(i))
		}
	case v.Kind() == reflect.Array:
		for i := range v.Len() {
			add(sum.Index(i), v.Index(i))
		}
	case v.CanInt():
		sum.SetInt(sum.Int() + v.Int())
	default:
		sum.SetUint(sum.Uint() + v.Uint())
	}
}

// Totals returns the totals of a struct by their names.
func Totals(counters any) map[string]uint64 {
	totals := map[string]uint64{}
	for _, f := range fieldsOf(counters) {
		if f.value.CanUint() {
			totals[f.name()] = f.value.Uint()
		}
	}
	return totals
}

type field struct {
	tag   reflect.StructTag
	value reflect.Value
}

// fieldsOf returns the fields that have a name in JSON, including those of embedded structs.
func fieldsOf(counters any) []field {
	var fields []field
	v := reflect.ValueOf(counters)
	for _, f := range reflect.VisibleFields(v.Type()) {
		if name := f.Tag.Get("json"); name != "" && name != "-" {
			fields = append(fields, field{f.Tag, v.FieldByIndex(f.Index)})
		}
	}
	return fields
}

// name returns the tag total, or else the name in JSON.
func (f field) name() string {
	inJSON, _, _ := strings.Cut(f.tag.Get("json"), ",")
	own := f.tag.Get("total")
	return cmp.Or(own, inJSON)
}
