package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"
)

// FileOptions configure OpenFile. Compression is detected automatically. If Gzip is set, plain text is rejected.
type FileOptions struct {
	Mapping Mapping
	Gzip    bool
}

// OpenFile opens a delimited text file, which may be compressed with gzip. The name "-" selects
// stdin.
func OpenFile(name string, stdin io.Reader, opts FileOptions) (Source, error) {
	if err := opts.Mapping.compile(time.Now()); err != nil {
		return nil, err
	}
	file, err := openInput(name, stdin, opts.Gzip)
	if err != nil {
		return nil, err
	}
	return &fileSource{file, &opts.Mapping}, nil
}

type fileSource struct {
	file    *inputFile
	mapping *Mapping
}

func (s *fileSource) Close() error { return s.file.close() }

func (s *fileSource) info() sourceInfo {
	info := sourceInfo{identity: s.file.identity, settings: s.mapping, noun: "file", rowNoun: "line",
		size: s.file.size, mappings: []*Mapping{s.mapping}}
	if name := s.file.name; name != "-" {
		info.path, info.progressFile = name, name+".liana-progress"
	}
	return info
}

func (s *fileSource) rows(_ context.Context, after json.RawMessage, _ int) (rowReader, error) {
	at, err := decodePosition[filePosition](after)
	if err != nil {
		return nil, err
	}
	if at.Offset > 0 {
		if err := s.file.skip(at.Offset); err != nil {
			return nil, err
		}
	}
	records := newRecordReader(newLineReader(s.file.data, at), s.mapping.Delimiter)
	if at.Line == 0 && s.mapping.Header {
		// The header is skipped even if it is malformed.
		var malformed *rowError
		if _, err := records.next(); err != nil && !errors.Is(err, io.EOF) && !errors.As(err, &malformed) {
			return nil, err
		}
	}
	return fileRows{records, s.mapping, s.file}, nil
}

// fileRows adapts a recordReader to rowReader.
type fileRows struct {
	records *recordReader
	mapping *Mapping
	file    *inputFile
}

func (r fileRows) next(context.Context) (row, error) {
	record, err := r.records.next()
	return row{number: record.line, fields: record.fields, text: record.text, mapping: r.mapping, after: record.after}, err
}

func (r fileRows) fraction() float64 { return r.file.fraction() }
