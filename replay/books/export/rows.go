package export

import (
	"encoding/csv"
	"io"
	"reflect"
	"strconv"
	"strings"

	"github.com/parquet-go/parquet-go"

	"github.com/moldtape/moldtape/moldcast"
)

// The rows of both formats. The zero value of an optional column is null.
//
// Times are UTC, but are declared without a zone. DuckDB would cut others to microseconds.
// Sizes are signed, so that their differences do not wrap around in pandas.
type (
	tradeRow struct {
		Seq     uint64         `parquet:"seq,delta"`
		Time    moldcast.Stamp `parquet:"time,timestamp(nanosecond:local),delta"`
		Arrival moldcast.Stamp `parquet:"arrival,timestamp(nanosecond:local),delta"`
		Symbol  string         `parquet:"symbol,dict"`
		Price   float64        `parquet:"price,optional"`
		Size    int64          `parquet:"size"`
		ID      uint64         `parquet:"id,delta"`
		Kind    string         `parquet:"kind,dict"`
	}
	quoteRow struct {
		Seq     uint64         `parquet:"seq,delta"`
		Time    moldcast.Stamp `parquet:"time,timestamp(nanosecond:local),delta"`
		Arrival moldcast.Stamp `parquet:"arrival,timestamp(nanosecond:local),delta,optional"`
		Symbol  string         `parquet:"symbol,dict"`
		Sides
	}
	levelRow struct {
		Seq    uint64         `parquet:"seq,delta"`
		Time   moldcast.Stamp `parquet:"time,timestamp(nanosecond:local),delta"`
		Symbol string         `parquet:"symbol,dict"`
		Level  int64          `parquet:"level,delta"`
		Sides
	}
)

// Sides holds the last columns of quotes and book. It is exported for reflection only.
type Sides struct {
	BidPrice float64 `parquet:"bid_price,optional"`
	BidSize  int64   `parquet:"bid_size"`
	AskPrice float64 `parquet:"ask_price,optional"`
	AskSize  int64   `parquet:"ask_size"`
	Status   string  `parquet:"status,dict"`
}

// An encoder writes one format. Close does not close the file.
type encoder[Row any] interface {
	Write([]Row) (int, error)
	Close() error
}

// newTable returns functions that add a row and that complete the table. They keep the first error in x.
func newTable[Row any](x *exporter, w io.Writer) (add func(Row), finish func()) {
	const batchRows, groupRows = 1 << 10, 1 << 20 // Parquet holds one row group in memory.
	var e encoder[Row]
	if x.Format == CSV {
		e = newCSV[Row](w)
	} else {
		e = parquet.NewGenericWriter[Row](w, parquet.Compression(&parquet.Zstd), parquet.MaxRowsPerRowGroup(groupRows))
	}
	var batch []Row
	flush := func() {
		if x.err == nil {
			_, x.err = e.Write(batch)
		}
		batch = batch[:0]
	}
	add = func(row Row) {
		batch = append(batch, row)
		if len(batch) == batchRows {
			flush()
		}
	}
	return add, func() {
		flush()
		if x.err == nil {
			x.err = e.Close()
		}
	}
}

type csvEncoder[Row any] struct {
	out    *csv.Writer
	row    Row
	fields []any // pointers into row
	cells  []string
}

func newCSV[Row any](w io.Writer) *csvEncoder[Row] {
	e := &csvEncoder[Row]{out: csv.NewWriter(w)}
	row := reflect.ValueOf(&e.row).Elem()
	for _, f := range reflect.VisibleFields(row.Type()) {
		if name, _, _ := strings.Cut(f.Tag.Get("parquet"), ","); name != "" {
			e.cells = append(e.cells, name)
			e.fields = append(e.fields, row.FieldByIndex(f.Index).Addr().Interface())
		}
	}
	_ = e.out.Write(e.cells) // Later calls repeat the error.
	return e
}

func (e *csvEncoder[Row]) Write(rows []Row) (n int, err error) {
	for ; n < len(rows) && err == nil; n++ {
		e.row = rows[n]
		for i, field := range e.fields {
			e.cells[i] = cell(field)
		}
		err = e.out.Write(e.cells)
	}
	return n, err
}

func (e *csvEncoder[Row]) Close() error {
	e.out.Flush()
	return e.out.Error()
}

// cell returns the text of a field, or "" for null.
func cell(field any) string {
	switch v := field.(type) {
	case *string:
		return *v
	case *int64:
		return strconv.FormatInt(*v, 10)
	case *uint64:
		return strconv.FormatUint(*v, 10)
	case *float64:
		if *v != 0 {
			return strconv.FormatFloat(*v, 'f', -1, 64)
		}
	case *moldcast.Stamp:
		if *v != 0 {
			return v.Time().UTC().Format("2006-01-02T15:04:05.000000000Z")
		}
	}
	return ""
}
