// Package counters adds and lists structs of counters, so that each counter is declared
// in one place. An unsigned field is a total, which only grows. A signed field is a
// level, which may also fall. These tags describe a field:
//
//	json     its name in /status; "-" keeps it out of all lists
//	help     its description; only a field with this tag is a metric
//	metric   the name of the metric without "_total", if that is not its name in /status
//	total    its name in the totals of a stopped node, if that is not its name in /status
//
// The package uses reflection. Do not call it for each datagram.
package counters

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
			totals[f.name("total")] = f.value.Uint()
		}
	}
	return totals
}

// A Metric is a field with a help tag.
type Metric struct {
	Name    string // without "_total"
	Help    string
	Value   float64
	IsLevel bool
}

// Metrics returns the metrics of a struct.
func Metrics(counters any) []Metric {
	var metrics []Metric
	for _, f := range fieldsOf(counters) {
		m := Metric{Name: f.name("metric"), Help: f.tag.Get("help"), IsLevel: f.value.CanInt()}
		switch {
		case m.Help == "":
			continue
		case m.IsLevel:
			m.Value = float64(f.value.Int())
		default:
			m.Value = float64(f.value.Uint())
		}
		metrics = append(metrics, m)
	}
	return metrics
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

// name returns the value of a tag, or else the name in JSON.
func (f field) name(key string) string {
	inJSON, _, _ := strings.Cut(f.tag.Get("json"), ",")
	own := f.tag.Get(key)
	return cmp.Or(own, inJSON)
}
