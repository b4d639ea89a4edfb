package config

import (
	"cmp"
	"encoding"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// A Field is a struct field with a name tag: a configuration key, or a flag of
// one command. It implements pflag.Value. These tags describe it:
//
//	name     the key or flag
//	help     one or two short sentences
//	default  the default, written as on the command line
//	range    MIN..MAX or MIN.. of a number, duration or size, inclusive
//	oneof    the accepted words, separated by |
//	arg      the placeholder in the help, if that of the type does not fit
//	needs    other keys that must be set with it
//	guards   server or client, if the key protects one; see guards.go
//	for      the commands that use a key; an embedded struct passes it to its fields
//
// The type of the field is listed in kinds or implements encoding.TextUnmarshaler.
// It may also be a pointer to such a type, or a slice, which Set appends to.
type Field struct {
	Name, Help, Default string
	Section             string   // the embedded struct that holds the field
	Commands            []string // empty if all commands use it; it is shared, so nobody may change it

	tag   reflect.StructTag
	index []int // in the outermost struct
	value reflect.Value
}

// Fields returns the fields of the struct that v points to, and of its embedded structs.
func Fields(v any) []Field { return fieldsOf(v, "", "") }

// A layout is a struct type, with the section and the commands that its fields inherit from the tag of an embedded struct.
type layout struct {
	of                reflect.Type
	section, commands string
}

// parsedLayouts has the fields of each layout, without values. Each flag and each
// channel looks keys up, and parsing the tags took most of that time.
var parsedLayouts sync.Map

func fieldsOf(v any, section, commands string) []Field {
	value := reflect.ValueOf(v).Elem()
	l := layout{value.Type(), section, commands}
	parsed, isKnown := parsedLayouts.Load(l)
	if !isKnown {
		parsed = l.parse(nil)
		parsedLayouts.Store(l, parsed)
	}
	fields := slices.Clone(parsed.([]Field))
	for i := range fields {
		fields[i].value = value.FieldByIndex(fields[i].index)
	}
	return fields
}

// parse reads the tags of the struct and of its embedded structs. parent is the index of this struct in the outermost one.
func (l layout) parse(parent []int) (fields []Field) {
	for f := range l.of.Fields() {
		users := cmp.Or(f.Tag.Get("for"), l.commands)
		index := slices.Concat(parent, f.Index)
		if name := f.Tag.Get("name"); name != "" {
			fields = append(fields, Field{
				Name: name, Help: f.Tag.Get("help"), Default: f.Tag.Get("default"),
				Section: l.section, Commands: strings.Fields(users), tag: f.Tag, index: index,
			})
		} else if f.Anonymous && f.Type.Kind() == reflect.Struct {
			fields = append(fields, layout{f.Type, f.Name, users}.parse(index)...)
		}
	}
	return fields
}

// Find returns the first field with the given name.
func Find(fields []Field, name string) (Field, bool) {
	if i := slices.IndexFunc(fields, func(f Field) bool { return f.Name == name }); i >= 0 {
		return fields[i], true
	}
	return Field{}, false
}

// SetDefaults sets the fields to their defaults. A wrong tag is a bug and panics.
func SetDefaults(fields []Field) {
	for _, f := range fields {
		if f.Default == "" {
			continue
		}
		if err := f.Set(f.Default); err != nil {
			panic(fmt.Sprintf("default of %s: %v", f.Name, err))
		}
	}
}

// UsedBy reports whether the command reads the key.
func (f Field) UsedBy(command string) bool {
	return len(f.Commands) == 0 || slices.Contains(f.Commands, command)
}

// Value returns what the field has now.
func (f Field) Value() any { return f.value.Interface() }

// IsList reports whether the field can be repeated.
func (f Field) IsList() bool { return f.value.Kind() == reflect.Slice }

// Choices returns the accepted words, or nil if the field is not a choice.
func (f Field) Choices() []string {
	return strings.FieldsFunc(f.tag.Get("oneof"), func(r rune) bool { return r == '|' })
}

// Type returns the placeholder of a value in the help, such as DUR.
func (f Field) Type() string {
	named, choices := f.tag.Get("arg"), f.tag.Get("oneof")
	return cmp.Or(named, choices, kinds[f.element()].placeholder)
}

// String returns the default, which is all that pflag needs it for.
func (f Field) String() string { return f.Default }

// element returns the type of one value.
func (f Field) element() reflect.Type {
	t := f.value.Type()
	if t.Kind() == reflect.Slice || t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// shown returns the part of a wrong value that an error may repeat.
func (f Field) shown(text string) string {
	switch reflect.Zero(f.element()).Interface().(type) {
	case Server, Service, SnapshotPort, Address, Peer, Unicast:
		return ShownAddress(text)
	}
	if f.Type() == "FILE" && text != "" { // Such a value is refused only if it looks like a password or a key.
		return "..."
	}
	return Shown(text)
}

// Set parses and checks one value. The error names the accepted form.
func (f Field) Set(text string) (err error) {
	if f.isPath() {
		text, err = expandHome(text)
		if err != nil {
			return err
		}
	}
	v, err := f.parse(text)
	if err != nil {
		return err
	}
	if err := f.checkGuard(text); err != nil {
		return err
	}
	if words := f.Choices(); len(words) > 0 && !slices.Contains(words, text) {
		return fmt.Errorf("want %s or %s", strings.Join(words[:len(words)-1], ", "), words[len(words)-1])
	}
	if err := f.checkRange(v); err != nil {
		return err
	}
	switch f.value.Kind() {
	case reflect.Slice:
		// A channel begins with the lists of the defaults. Slice3 removes the spare capacity, so that Append copies the list,
		// and never writes into one that other channels share.
		n := f.value.Len()
		f.value.Set(reflect.Append(f.value.Slice3(0, n, n), v))
	case reflect.Pointer:
		f.value.Set(reflect.New(v.Type()))
		f.value.Elem().Set(v)
	default:
		f.value.Set(v)
	}
	return nil
}

// parse converts the text of one value. The table kinds has the parsers of the common types, such as
// int and time.Duration.
func (f Field) parse(text string) (reflect.Value, error) {
	if kind, ok := kinds[f.element()]; ok {
		v, err := kind.parse(text)
		return reflect.ValueOf(v), err
	}
	v := reflect.New(f.element())
	return v.Elem(), v.Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(text))
}

func (f Field) checkRange(v reflect.Value) error {
	low, high, ok := strings.Cut(f.tag.Get("range"), "..")
	if !ok {
		return nil
	}
	// The limits are parsed like values, so that 16KiB and 1ms work. The tag is a constant, so its errors are ignored.
	number := func(v reflect.Value, _ error) float64 { return v.Convert(reflect.TypeFor[float64]()).Float() }
	x := number(v, nil)
	switch {
	case high == "" && x < number(f.parse(low)):
		return fmt.Errorf("want at least %s", low)
	case high != "" && (x < number(f.parse(low)) || x > number(f.parse(high))):
		return fmt.Errorf("want %s..%s", low, high)
	}
	return nil
}

// effective returns the value for JSON: durations in seconds, sizes in bytes, and
// nil for a key that has no default and is not set.
func (f Field) effective() any {
	if f.value.IsZero() && f.Default == "" && f.value.Kind() != reflect.Bool {
		return nil
	}
	switch v := reflect.Indirect(f.value).Interface().(type) {
	case interface{ Seconds() float64 }:
		return v.Seconds()
	default:
		if !f.IsList() {
			return v
		}
	}
	texts := make([]string, f.value.Len())
	for i := range texts {
		texts[i] = fmt.Sprint(f.value.Index(i).Interface())
	}
	return texts
}
