package datafile

import (
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"
	"uuid"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"
)

// parquetBatchRows is the number of rows to decode at once.
const parquetBatchRows = 256

// parquetFile is an open Parquet file. It has at most one reader at a time.
type parquetFile struct {
	name   string
	file   *parquet.File
	reader *parquetReader
}

func openParquet(in *input) (*parquetFile, error) {
	if !in.seekable || in.compression != "" {
		return nil, fmt.Errorf("%s is Parquet, which cannot be read as a stream; save it as an uncompressed file first",
			in.name)
	}
	file, err := parquet.OpenFile(in.file, in.size, parquet.SkipBloomFilters(true))
	if err != nil {
		return nil, fmt.Errorf("%s is a truncated or corrupt Parquet file: %w", in.name, err)
	}
	return &parquetFile{name: in.name, file: file}, nil
}

func (f *parquetFile) names() (names []string) {
	for _, path := range f.file.Schema().Columns() {
		names = append(names, strings.Join(path, "."))
	}
	return names
}

// read returns a reader for the given columns that starts after the first skip rows.
func (f *parquetFile) read(columns []Column, skip uint64) (Reader, error) {
	r := &parquetReader{
		name:   f.name,
		number: skip,
		total:  uint64(f.file.NumRows()),
		buffer: make([]parquet.Row, parquetBatchRows),
		fields: make([][]byte, len(columns)),
		text:   []byte{},
	}

	schema := f.file.Schema()
	names := f.names()
	r.values = make([]parquet.Value, len(names))
	for _, column := range columns {
		index := slices.Index(names, column.Name)
		if index < 0 {
			return nil, fmt.Errorf("%s has no column %q", f.name, column.Name)
		}

		leaf, _ := schema.Lookup(schema.Columns()[index]...)
		if leaf.MaxRepetitionLevel > 0 && !column.Unchecked {
			return nil, fmt.Errorf("column %q is part of a list or map, which is not supported; flatten it first",
				column.Name)
		}

		formatter := formatterFor(leaf.Node.Type())
		if formatter == nil && column.Unchecked {
			formatter = appendPhysical
		}
		if formatter == nil {
			return nil, fmt.Errorf("column %q has the Parquet type %s, which is not supported; convert it to a string",
				column.Name, leaf.Node.Type())
		}

		r.indexes = append(r.indexes, index)
		r.formatters = append(r.formatters, formatter)
	}

	f.closeReader()
	f.reader = r
	r.rows = parquet.NewGenericReader[any](f.file)
	if skip > 0 && skip < r.total {
		if err := r.rows.SeekToRow(int64(skip)); err != nil {
			return nil, fmt.Errorf("reading %s: %w", f.name, err)
		}
	}
	return r, nil
}

func (f *parquetFile) closeReader() {
	if f.reader != nil {
		_ = f.reader.rows.Close() // It only releases buffers.
		f.reader = nil
	}
}

func (f *parquetFile) fraction() float64 {
	if f.reader == nil || f.reader.total == 0 {
		return -1
	}
	return float64(f.reader.number) / float64(f.reader.total)
}

type parquetReader struct {
	name          string
	rows          *parquet.GenericReader[any]
	number, total uint64 // rows returned, and rows in the file
	// indexes and formatters have one element for each selected column.
	indexes    []int
	formatters []valueFormatter

	buffer, pending []parquet.Row
	values          []parquet.Value // the current row, by column index
	fields          [][]byte
	text            []byte // never nil, because a nil field is NULL
}

func (r *parquetReader) Next(out *Record) error {
	if r.number >= r.total {
		return io.EOF
	}

	if len(r.pending) == 0 {
		n, err := r.rows.ReadRows(r.buffer)
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("reading %s after row %d: %w", r.name, r.number, err)
		}
		if n == 0 {
			return fmt.Errorf("%s is corrupt: it ends after row %d of %d", r.name, r.number, r.total)
		}
		r.pending = r.buffer[:n]
	}

	for _, value := range r.pending[0] {
		r.values[value.Column()] = value
	}
	r.pending = r.pending[1:]

	r.text = r.text[:0]
	for i, index := range r.indexes {
		if i > 0 {
			r.text = append(r.text, ',')
		}
		r.fields[i] = nil
		if !r.values[index].IsNull() {
			start := len(r.text)
			r.text = r.formatters[i](r.text, r.values[index])
			r.fields[i] = r.text[start:]
		}
	}

	r.number++
	*out = Record{Number: r.number, Fields: r.fields, Text: r.text, After: Bookmark{Line: r.number}}
	return nil
}

// valueFormatter appends a value, which is not NULL, to b as text.
type valueFormatter func(b []byte, v parquet.Value) []byte

// formatterFor returns the formatter for a column type, or nil if the type is not supported. See
// LogicalTypes.md in the Parquet specification.
func formatterFor(t parquet.Type) valueFormatter {
	var logical format.LogicalTypeValue
	if annotation := t.LogicalType(); annotation != nil {
		logical = annotation.Value
	}

	switch logical := logical.(type) {
	case nil, *format.StringType, *format.EnumType, *format.JsonType, *format.NullType:
		return appendPhysical
	case *format.IntType:
		if logical.IsSigned {
			return appendPhysical
		}
		return appendUnsigned
	case *format.DateType:
		return func(b []byte, v parquet.Value) []byte {
			return time.Unix(int64(v.Int32())*secondsPerDay, 0).UTC().AppendFormat(b, time.DateOnly)
		}
	case *format.TimestampType:
		return timestampFormatter(logical)
	case *format.DecimalType:
		return decimalFormatter(int(logical.Scale))
	case *format.UUIDType:
		return func(b []byte, v parquet.Value) []byte {
			return append(b, uuid.UUID(v.ByteArray()).String()...)
		}
	}
	return nil
}

const (
	secondsPerDay = 24 * 60 * 60
	// unixEpochJulianDay is the Julian day number of 1970-01-01.
	unixEpochJulianDay = 2_440_588
)

func appendPhysical(b []byte, v parquet.Value) []byte {
	switch v.Kind() {
	case parquet.Boolean:
		return strconv.AppendBool(b, v.Boolean())
	case parquet.Int32:
		return strconv.AppendInt(b, int64(v.Int32()), 10)
	case parquet.Int64:
		return strconv.AppendInt(b, v.Int64(), 10)
	case parquet.Int96: // Spark and Hive store a timestamp as nanoseconds and a Julian day.
		words := v.Int96()
		at := time.Unix((int64(words[2])-unixEpochJulianDay)*secondsPerDay, int64(words[1])<<32|int64(words[0]))
		return at.UTC().AppendFormat(b, time.RFC3339Nano)
	case parquet.Float:
		return appendFloat(b, float64(v.Float()), 32, 1<<24)
	case parquet.Double:
		return appendFloat(b, v.Double(), 64, 1<<53)
	}
	return append(b, v.ByteArray()...)
}

// appendFloat uses an exponent from the magnitude at which integers are rounded, so that a rounded
// ID is not accepted as an integer.
func appendFloat(b []byte, f float64, bits int, exactBelow float64) []byte {
	if math.Abs(f) >= exactBelow {
		return strconv.AppendFloat(b, f, 'e', -1, bits)
	}
	return strconv.AppendFloat(b, f, 'f', -1, bits)
}

func appendUnsigned(b []byte, v parquet.Value) []byte {
	if v.Kind() == parquet.Int32 {
		return strconv.AppendUint(b, uint64(v.Uint32()), 10)
	}
	return strconv.AppendUint(b, v.Uint64(), 10)
}

// timestampFormatter omits the zone if the column holds local times.
func timestampFormatter(t *format.TimestampType) valueFormatter {
	if t.Unit.Value == nil {
		return nil
	}
	layout := time.RFC3339Nano
	unit := int64(t.Unit.Value.Duration())
	if !t.IsAdjustedToUTC {
		layout = "2006-01-02T15:04:05.999999999"
	}
	perSecond := int64(time.Second) / unit
	return func(b []byte, v parquet.Value) []byte {
		return time.Unix(v.Int64()/perSecond, v.Int64()%perSecond*unit).UTC().AppendFormat(b, layout)
	}
}

func decimalFormatter(scale int) valueFormatter {
	divisor := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(scale)), nil)
	return func(b []byte, v parquet.Value) []byte {
		n := new(big.Int)
		switch v.Kind() {
		case parquet.Int32:
			n.SetInt64(int64(v.Int32()))
		case parquet.Int64:
			n.SetInt64(v.Int64())
		default: // big-endian two's complement
			raw := v.ByteArray()
			n.SetBytes(raw)
			if len(raw) > 0 && raw[0] >= 0x80 {
				n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(raw))))
			}
		}
		return append(b, new(big.Rat).SetFrac(n, divisor).FloatString(scale)...)
	}
}
