package fields

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file compiles the XML schema that a venue publishes for its feed in SBE (Simple Binary Encoding). ParseSchema reads
// the XML into elements. A compiler then resolves the types and flattens each message into a layout: a list of slots, which
// are fields at fixed offsets, followed by repeating groups and data of variable length, which are called its parts.
//
// A schema comes from the user, so the compiler bounds its own work. A feature that would change what bytes mean and is not
// supported is an error, because ignoring it would print wrong values.
//
// Besides its offset, size and kind, a slot has since, the first version of the schema with this field, and member, its own
// name without those of the types around it. Its reach is the number of bytes that it accounts for. That exceeds its size if
// an exponent or a unit follows the value.

// A Schema describes the messages of an SBE feed. See: FIX Simple Binary Encoding 1.0.
type Schema struct {
	ID, Version int

	header    header
	templates map[uint64]*layout // the messages, by their id
	all       []*layout          // the same, in the schema's order

	hasInstruments bool // Some field has a name such as SecurityID, so messages can be selected by symbol.
}

// The limits of a schema are far above those of the venues. They bound time and memory.
const (
	maxDepth    = 24      // of groups and types within each other
	maxElements = 200_000 // each use of a type counts its elements again
	maxFields   = 1000    // of one block
	maxName     = 128
	maxBlock    = math.MaxUint16
)

// validName also keeps lines and JSON free of characters that need an escape.
var validName = regexp.MustCompile(fmt.Sprintf(`\A[\w.-]{1,%d}\z`, maxName))

// A document is the root element of a schema.
type document struct {
	XMLName    xml.Name `xml:"messageSchema"`
	ID         uint16   `xml:"id,attr"`
	Version    uint16   `xml:"version,attr"`
	ByteOrder  setting  `xml:"byteOrder,attr"`
	HeaderType string   `xml:"headerType,attr"`
	Types      element  `xml:"types"`

	Messages []*element `xml:"message"`
	Wrapped  []*element `xml:"messages>message"` // since SBE 2.0

	Include        include `xml:"include"`
	WrappedInclude include `xml:"messages>include"`
}

// An element is a message, a group, a field, a type or a value.
type element struct {
	XMLName       xml.Name
	Name          string     `xml:"name,attr"`
	ID            uint32     `xml:"id,attr"`
	Type          string     `xml:"type,attr"`
	EncodingType  string     `xml:"encodingType,attr"`
	PrimitiveType string     `xml:"primitiveType,attr"`
	DimensionType string     `xml:"dimensionType,attr"`
	SemanticType  string     `xml:"semanticType,attr"`
	Presence      presence   `xml:"presence,attr"`
	NullValue     string     `xml:"nullValue,attr"`
	ValueRef      string     `xml:"valueRef,attr"`
	Offset        *uint16    `xml:"offset,attr"`
	Length        *uint16    `xml:"length,attr"`
	BlockLength   uint16     `xml:"blockLength,attr"`
	SinceVersion  uint16     `xml:"sinceVersion,attr"`
	Encoding      setting    `xml:"characterEncoding,attr"`
	TimeUnit      setting    `xml:"timeUnit,attr"`
	Epoch         setting    `xml:"epoch,attr"`
	Alignment     setting    `xml:"alignment,attr"`
	Include       include    `xml:"include"`
	Text          string     `xml:",chardata"`
	Children      []*element `xml:",any"`
}

// A presence says whether a field may be null, or is a constant. A field and its type can both give one, and then the later
// one of the following list holds.
type presence uint8

const (
	required presence = iota
	optional
	constant
)

func (p *presence) UnmarshalXMLAttr(a xml.Attr) error {
	*p = map[string]presence{"required": required, "optional": optional, "constant": constant}[a.Value]
	return new(setting).UnmarshalXMLAttr(a) // only to refuse an unknown value
}

// A setting is an attribute that changes what bytes mean. So a value that is not supported is an error.
type setting string

var supported = map[string]*regexp.Regexp{
	"byteOrder":         regexp.MustCompile(`^(little|big)Endian$`),
	"presence":          regexp.MustCompile(`^(required|optional|constant)$`),
	"characterEncoding": regexp.MustCompile(`(?i)^((US.?)?ASCII|ISO.?8859.1|latin.?1|UTF.?8|)$`),
	"timeUnit":          regexp.MustCompile(`^(nano|micro|milli|)seconds?$`),
	"epoch":             regexp.MustCompile(`(?i)^unix$`),
	"alignment":         regexp.MustCompile(`^1$`),
}

func (s *setting) UnmarshalXMLAttr(a xml.Attr) error {
	if !supported[a.Name.Local].MatchString(a.Value) {
		return fmt.Errorf("%s=%+.40q is %w", a.Name.Local, a.Value, errUnsupported)
	}
	*s = setting(a.Value)
	return nil
}

// An include is always an error, because the archive stores a schema as one file.
type include struct{}

func (include) UnmarshalXML(*xml.Decoder, xml.StartElement) error {
	return fmt.Errorf("the element include is %w; join the files with `xmllint --xinclude`", errUnsupported)
}

var errUnsupported = errors.New("not supported")

// primitives are SBE's basic types, each with the null value that applies if an optional field names none.
var primitives = map[string]struct {
	slot slot
	null string
}{
	"char":   {slot{kind: text, size: 1, padding: "\x00 "}, "\x00"},
	"int8":   {slot{kind: signed, signed: true, size: 1}, "-128"},
	"int16":  {slot{kind: signed, signed: true, size: 2}, "-32768"},
	"int32":  {slot{kind: signed, signed: true, size: 4}, "-2147483648"},
	"int64":  {slot{kind: signed, signed: true, size: 8}, "-9223372036854775808"},
	"uint8":  {slot{kind: unsigned, size: 1}, "255"},
	"uint16": {slot{kind: unsigned, size: 2}, "65535"},
	"uint32": {slot{kind: unsigned, size: 4}, "4294967295"},
	"uint64": {slot{kind: unsigned, size: 8}, "18446744073709551615"},
	"float":  {slot{kind: float, size: 4}, "NaN"},
	"double": {slot{kind: float, size: 8}, "NaN"},
}

// ParseSchema reads the XML of a venue. The caller limits its size.
func ParseSchema(content []byte) (*Schema, error) {
	// Only descriptions have other characters than ASCII, so the encoding does not matter.
	decoder := xml.NewDecoder(bytes.NewReader(bytes.ToValidUTF8(content, []byte("?"))))
	decoder.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil }
	var doc document
	err := decoder.Decode(&doc)
	if errors.Is(err, errUnsupported) {
		line, _ := decoder.InputPos()
		return nil, fmt.Errorf("line %d: %w", line, err)
	}
	if err != nil {
		return nil, fmt.Errorf("want the XML of an SBE schema, with the element messageSchema: %+.200q", err)
	}
	c := compiler{bigEndian: doc.ByteOrder == "bigEndian", types: map[string]*element{}, values: map[string]string{}}
	for _, t := range doc.Types.Children {
		c.types[t.Name] = t
		for _, value := range t.Children {
			c.values[fmt.Sprintf("%.*s.%s", maxName, t.Name, value.Name)] = value.Text
		}
	}
	return c.schema(&doc)
}

// A compiler turns the elements of one schema into layouts.
type compiler struct {
	bigEndian       bool
	types           map[string]*element
	values          map[string]string // of enumerations, by TYPE.NAME
	depth, elements int               // counted against maxDepth and maxElements
	layouts         []*layout         // of all messages and groups
}

func (c *compiler) schema(doc *document) (*Schema, error) {
	h, err := c.header(cmp.Or(doc.HeaderType, "messageHeader"), "blockLength", "templateId", "schemaId", "version")
	if err != nil {
		return nil, err
	}
	s := &Schema{ID: int(doc.ID), Version: int(doc.Version), header: newHeader(h), templates: map[uint64]*layout{}}
	for _, m := range slices.Concat(doc.Messages, doc.Wrapped) {
		l, err := c.layout(m)
		if err != nil {
			return nil, err
		}
		s.templates[l.code] = l
		s.all = append(s.all, l)
	}
	if len(s.all) == 0 || len(s.templates) < len(s.all) { // Two messages with one id share an entry of the map.
		return nil, errors.New("want at least one message, and another id for each")
	}
	s.hasInstruments = findInstruments(c.layouts)
	return s, nil
}

// within compiles an element. It enforces the limits, and adds the element's name to an error.
func (c *compiler) within(e *element, compile func() error) error {
	c.depth++
	c.elements += 1 + len(e.Children) + c.textLength(e)/100 // Long texts are work too, so 100 bytes count as an element.
	defer func() { c.depth-- }()
	if err := c.check(e); err != nil {
		return fmt.Errorf("%+.40q: %w", e.Name, err)
	}
	if err := compile(); err != nil {
		return fmt.Errorf("%+.40q: %w", e.Name, err)
	}
	return nil
}

// textLength returns how much text each use of an element reads.
func (c *compiler) textLength(e *element) int {
	return len(e.Text) + len(e.NullValue) + len(e.ValueRef) + len(c.values[e.ValueRef]) +
		len(e.Type) + len(e.EncodingType) + len(e.SemanticType)
}

func (c *compiler) check(e *element) error {
	switch {
	case !validName.MatchString(e.Name):
		return fmt.Errorf("want a name of at most %d letters, digits and underscores", maxName)
	case c.depth > maxDepth:
		return errors.New("it contains itself, or is nested too deeply")
	case c.elements > maxElements:
		return fmt.Errorf("the schema expands to more than %d elements", maxElements)
	case e.Offset != nil && slices.Contains([]string{"group", "data"}, e.XMLName.Local):
		return fmt.Errorf("the offset of a group or of data is %w", errUnsupported)
	}
	return nil
}

// header compiles the composite type that precedes a message, a group or data. It must have the given members.
func (c *compiler) header(typeName string, members ...string) (*layout, error) {
	l, err := c.value(element{Name: typeName, Type: typeName})
	if err != nil {
		return nil, err
	}
	l.partCounts = partCountsOf(l) // Since SBE 2.0, a header may count the groups and data fields that follow.
	for _, name := range members {
		if l.slot(name).size == 0 {
			return nil, fmt.Errorf("the type %s lacks the member %s", typeName, name)
		}
	}
	return l, nil
}

// layout compiles a message or a group.
func (c *compiler) layout(e *element) (*layout, error) {
	l := &layout{name: e.Name, code: uint64(e.ID), taken: newNames()}
	err := c.within(e, func() error { return c.addChildren(l, e) })
	if err != nil {
		return nil, err
	}
	l.size = max(l.size, int(e.BlockLength))
	l.index(nil)         // This prepares the labels for printing, and finds special fields such as the symbol.
	l.decimals = &slot{} // none: an SBE price has its own exponent, instead of the decimals of its symbol
	c.layouts = append(c.layouts, l)
	return l, nil
}

// addChildren adds the fields of a message, a group or a composite type.
func (c *compiler) addChildren(l *layout, parent *element) (err error) {
	for _, e := range parent.Children {
		switch e.XMLName.Local {
		case "group":
			err = c.addGroup(l, e)
		case "data":
			err = c.within(e, func() error { return c.addData(l, e) })
		default:
			member := *e
			member.Presence = cmp.Or(e.Presence, parent.Presence)
			err = c.addField(l, member)
		}
		if err != nil {
			return err
		}
		if l.size > maxBlock || len(l.slots)+len(l.parts) > maxFields {
			return fmt.Errorf("a block has at most %d bytes and %d fields", maxBlock, maxFields)
		}
	}
	return nil
}

func (c *compiler) addGroup(l *layout, e *element) error {
	group, err := c.layout(e)
	if err != nil {
		return err
	}
	h, err := c.header(cmp.Or(e.DimensionType, "groupSizeEncoding"), "blockLength", "numInGroup")
	if err != nil {
		return err
	}
	group.name = l.taken.unique(group.name)
	l.parts = append(l.parts, part{since: uint64(e.SinceVersion), header: h, length: h.slot("blockLength"), count: h.slot("numInGroup"), group: group})
	return nil
}

// addData adds a field of variable length. Its part finds the bytes in a message, and its slot shows them as a text.
func (c *compiler) addData(l *layout, e *element) error {
	h, err := c.header(e.Type, "length")
	if err != nil {
		return err
	}
	data := h.slots[len(h.slots)-1]
	if !strings.EqualFold(data.name, "varData") {
		return fmt.Errorf("the type %s lacks the member varData at its end", e.Type)
	}
	h.size = data.offset // The header is what precedes the data.
	s := slot{name: l.taken.unique(e.Name), kind: text, since: uint64(e.SinceVersion), isVariable: true, part: len(l.parts)}
	s.isUTF8 = data.isUTF8
	s.member = plainName(e.Name)
	l.slots = append(l.slots, s)
	l.parts = append(l.parts, part{since: s.since, header: h, length: h.slot("length")})
	return nil
}

// addField adds one slot, or one for each member of a composite type.
func (c *compiler) addField(l *layout, e element) error {
	value, err := c.value(e)
	if err != nil {
		return err
	}
	if e.Offset != nil { // l.size is where the next field begins.
		l.size = int(*e.Offset)
	}
	for _, s := range value.slots {
		s.name = l.taken.unique(strings.TrimSuffix(e.Name+"_"+s.name, "_"))
		if s.member == "" {
			s.member = plainName(e.Name)
		}
		s.since = max(s.since, uint64(e.SinceVersion))
		s.offset += l.size
		l.slots = append(l.slots, s)
	}
	l.size += value.size
	return nil
}

// value compiles a field or a type at the offset 0. Only the members of a composite type have names.
func (c *compiler) value(e element) (*layout, error) {
	l := &layout{taken: names{}}
	err := c.within(&e, func() error {
		switch e.XMLName.Local {
		case "type":
			return c.setPrimitive(l, &e)
		case "composite":
			return c.setComposite(l, &e)
		}
		return c.setReferred(l, &e)
	})
	return l, err
}

// setReferred compiles an element that names its type: a field, a ref, an enum or a set.
func (c *compiler) setReferred(l *layout, e *element) error {
	name := cmp.Or(e.Type, e.EncodingType)
	// The name is that of a primitive type, unless the schema declares it.
	t := element{XMLName: xml.Name{Local: "type"}, Name: name, PrimitiveType: name, Length: e.Length, Encoding: e.Encoding}
	if declared := c.types[name]; declared != nil {
		t = *declared
	}
	t.Presence = max(e.Presence, t.Presence)
	t.NullValue = cmp.Or(e.NullValue, t.NullValue)
	t.ValueRef = cmp.Or(e.ValueRef, t.ValueRef)
	t.SemanticType = cmp.Or(e.SemanticType, t.SemanticType)
	t.TimeUnit = cmp.Or(e.TimeUnit, t.TimeUnit)
	t.Text = cmp.Or(strings.TrimSpace(e.Text), t.Text)
	value, err := c.value(t)
	if err != nil {
		return err
	}
	*l = *value
	if e.EncodingType == "" { // Only an enum or a set has one.
		return nil
	}
	if len(l.slots) != 1 {
		return errors.New("want a primitive type as the encodingType")
	}
	return c.setNames(&l.slots[0], e)
}

// setNames turns a slot into an enumeration or a set.
func (c *compiler) setNames(s *slot, e *element) error {
	s.names = map[uint64]string{}
	for _, value := range e.Children {
		err := c.within(value, func() error {
			n, err := s.parse(value.Text)
			s.names[n] = value.Name
			return err
		})
		if err != nil {
			return err
		}
	}
	s.kind = enumerated
	if e.XMLName.Local == "set" {
		s.kind = set
		s.nullable = false                                    // The usual null has all bits set, which is a valid value of a set.
		s.namesLength = len(s.appendSet(nil, math.MaxUint64)) // the longest text that it can print
	}
	return nil
}

// parse reads a value of the slot's primitive type.
func (s *slot) parse(literal string) (uint64, error) {
	literal = strings.TrimSpace(literal)
	switch s.kind {
	case text:
		return number([]byte(cmp.Or(literal, " ")), s.bigEndian), nil
	case signed:
		n, err := strconv.ParseInt(literal, 10, 64)
		return uint64(n), err
	case float:
		f, err := strconv.ParseFloat(literal, 8*s.size)
		if s.size == 4 {
			return uint64(math.Float32bits(float32(f))), err
		}
		return math.Float64bits(f), err
	}
	return strconv.ParseUint(literal, 10, 64)
}

// timeKinds are the semantic types of numbers that are times.
var timeKinds = map[string]kind{
	"UTCTimestamp uint64": instant, "UTCTimestamp int64": instant,
	"LocalMktDate uint16": date, "LocalMktDate int32": date, "LocalMktDate uint32": date,
}

// digitsBelow has the digits that a timeUnit lacks, compared with nanoseconds.
var digitsBelow = map[string]int{"second": 9, "millisecond": 6, "microsecond": 3}

// nullCharacter reads the nullValue of a char. Schemas write it as a code, such as 0, or as the character.
func nullCharacter(literal string) uint64 {
	code, err := strconv.ParseUint(literal, 0, 8)
	if err != nil {
		return number([]byte(strings.TrimPrefix(literal, `\0`)), false)
	}
	return code
}

func (c *compiler) setPrimitive(l *layout, e *element) (err error) {
	primitive, exists := primitives[e.PrimitiveType]
	if !exists {
		return errors.New("the schema does not define this type")
	}
	s := primitive.slot
	s.bigEndian = c.bigEndian
	s.isUTF8 = strings.HasPrefix(strings.ToUpper(string(e.Encoding)), "UTF")
	s.coarseness = digitsBelow[strings.TrimSuffix(string(e.TimeUnit), "s")]
	s.nullable = e.Presence == optional
	s.null, err = s.parse(cmp.Or(e.NullValue, primitive.null))
	if err != nil {
		return err
	}
	item := s // one element, in case the type is an array
	if e.Length != nil {
		s.size *= int(*e.Length)
	}
	s.kind = cmp.Or(timeKinds[e.SemanticType+" "+e.PrimitiveType], s.kind)
	switch {
	case s.kind == text:
		s.null = nullCharacter(e.NullValue)
	case e.Encoding != "": // Bytes with a character encoding are a text too.
		s.kind = text
		s.padding = "\x00"
	case s.size != item.size:
		s.kind = array
		s.item = &item
		s.nullable = false
	case s.kind == instant:
		s.nullable = true // CME sends null times in fields that its schema does not mark as optional.
	}
	if e.Presence == constant {
		err = s.setConstant(&item, cmp.Or(c.values[e.ValueRef], e.Text))
	}
	s.reach = s.size
	*l = layout{slots: []slot{s}, size: s.size}
	return err
}

// setConstant makes s a field that takes no bytes of a message. Its value is kept as bytes, so that it is read like any other
// field. item describes one element of s.
func (s *slot) setConstant(item *slot, literal string) error {
	if literal == "" {
		return errors.New("the constant has no value, or the schema does not define its valueRef")
	}
	n, err := item.parse(literal)
	s.constant = append([]byte{}, strings.TrimSpace(literal)...)
	if item.kind != text {
		s.constant = binary.BigEndian.AppendUint64(nil, n)[8-item.size:]
		s.bigEndian = true
		item.bigEndian = true
	}
	s.size = 0
	return err
}

// pairs are the composite types that are shown as one value, such as a mantissa with its exponent. The key lists the names of
// their members in alphabetical order.
var pairs = map[string]struct {
	kind         kind
	value, scale string
}{
	"exponent mantissa": {decimal, "mantissa", "exponent"},
	"time unit":         {instant, "time", "unit"},
}

// setComposite gives l a slot for each member of a composite type, or a single slot if the type is one of the pairs.
func (c *compiler) setComposite(l *layout, e *element) error {
	if err := c.addChildren(l, e); err != nil {
		return err
	}
	if len(l.parts) > 0 {
		return errors.New("a type cannot contain a group or data")
	}
	var members []string
	for _, s := range l.slots {
		members = append(members, strings.ToLower(s.name))
	}
	slices.Sort(members)
	pair, isPair := pairs[strings.Join(members, " ")]
	isTimeOfDay := strings.Contains(e.SemanticType+e.Name, "TimeOnly") // It has a time and a unit too, but does not count from 1970.
	isInteger := slices.Contains([]kind{signed, unsigned, instant}, l.slot(pair.value).kind)
	if isPair && isInteger && !isTimeOfDay {
		s := *l.slot(pair.value)
		s.name = ""
		s.kind = pair.kind
		s.scale = l.slot(pair.scale)
		s.scale.offset -= s.offset  // It counts from the value, so it stays right wherever the field is placed.
		s.reach = l.size - s.offset // The field accounts for the scale's bytes too.
		l.slots = []slot{s}
	}
	return nil
}

// names holds the names in use among the keys of one JSON object, or the columns of one table, with how often each was
// wanted. They are in lower case, because many readers ignore the case.
type names map[string]int

// newNames returns the names that a line or a table has besides those of the fields.
func newNames() names {
	return names{
		"seq": 1, "time": 1, "type": 1, "name": 1, "extra": 1, "repaired": 1, "arrival": 1, "schema": 1, "version": 1,
		"sending_time": 1, "packet_seq": 1, "packet_channel": 1, "packet_reserved": 1, "packet_version": 1, "packet_flags": 1,
	}
}

// unique reserves a name and returns it. If the name is in use, the result has a number appended, as in time_2.
func (taken names) unique(name string) string {
	key := strings.ToLower(name)
	taken[key]++
	if n := taken[key]; n > 1 {
		return taken.unique(fmt.Sprintf("%s_%d", name, n))
	}
	return name
}
