package datafile

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/klauspost/compress/zstd"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// HeadBytes is the length of the prefix from which the format is detected. The same length of the
// raw file is hashed to detect a change.
const HeadBytes = 256 << 10

// input is the byte stream of an open file.
type input struct {
	name     string
	opts     Options
	file     *os.File // nil for standard input
	seekable bool
	size     int64  // bytes on disk
	identity string // size, modification time and prefix hash

	// The remaining fields are set by start.
	raw *stream // counts bytes before decompression
	// compression is empty for uncompressed data. encoding is empty unless the options name another than UTF-8.
	compression, encoding string
	zstd                  *zstd.Decoder
	isParquet             bool
	// data returns decompressed UTF-8 text. head is a copy of its first bytes.
	data io.Reader
	head []byte
	// complete is true if head holds all of the text.
	complete bool
}

// stream counts bytes and explains errors. It repeats its first error, because bufio.Reader.Peek
// would otherwise consume it.
type stream struct {
	r                 io.Reader
	name, compression string
	n                 int64
	err               error
}

func (s *stream) Read(p []byte) (n int, err error) {
	if s.err != nil {
		return 0, s.err
	}
	n, s.err = s.r.Read(p)
	s.n += int64(n)
	switch {
	case s.compression != "" && errors.Is(s.err, io.ErrUnexpectedEOF):
		s.err = fmt.Errorf("reading %s: the %s data is truncated: %w", s.name, s.compression, s.err)
	case s.err != nil && !errors.Is(s.err, io.EOF):
		s.err = fmt.Errorf("reading %s: %w", s.name, s.err)
	}
	return n, s.err
}

// open opens the file, or stdin if the name is "-". The caller must close the input even if open fails.
func (in *input) open(stdin io.Reader) (err error) {
	if in.name == "-" {
		in.name = "standard input"
		return in.start(stdin)
	}

	if in.file, err = os.Open(in.name); err != nil {
		return err
	}
	if err := in.fingerprint(); err != nil {
		return err
	}
	return in.start(in.file)
}

func (in *input) fingerprint() error {
	info, err := in.file.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		return fmt.Errorf("%s is a directory", in.name)
	}

	in.seekable = info.Mode().IsRegular()
	if !in.seekable {
		return nil
	}

	hash := sha256.New()
	if _, err := io.Copy(hash, io.NewSectionReader(in.file, 0, HeadBytes)); err != nil {
		return fmt.Errorf("reading %s: %w", in.name, err)
	}

	in.size = info.Size()
	in.identity = fmt.Sprintf("size=%d mtime=%d prefix_sha256=%x", in.size, info.ModTime().UnixNano(), hash.Sum(nil))
	return nil
}

// peek returns a buffered reader for r, and up to HeadBytes of its first bytes. If reading them
// fails, the buffered reader still returns those bytes. It then fails too, because a stream repeats
// its error.
func peek(r io.Reader) (*bufio.Reader, []byte, error) {
	buffered := bufio.NewReaderSize(r, HeadBytes)
	head, err := buffered.Peek(HeadBytes)
	return buffered, head, err
}

// start sets up decompression and decoding for r, which must be at the start of the file.
func (in *input) start(r io.Reader) error {
	in.raw = &stream{r: r, name: in.name}
	data, head, _ := peek(in.raw)

	decompressed, err := in.decompress(data, head)
	if err != nil {
		return fmt.Errorf("reading %s: %w", in.name, err)
	}
	if in.opts.Gzip && in.compression != "gzip" {
		return fmt.Errorf("--gzip is set, but %s is not gzip data", in.name)
	}
	if decompressed != nil {
		data, head, _ = peek(&stream{r: decompressed, name: in.name, compression: in.compression})
	}

	in.isParquet = hasParquetMagic(head)
	if in.isParquet {
		return nil
	}

	if err := checkNotSpreadsheet(in.name, head); err != nil {
		return err
	}

	e, name, err := lookupEncoding(in.opts.Encoding)
	if err != nil {
		return err
	}
	in.encoding = name
	data, head, readErr := peek(cli.DecodeTextAs(data, e))

	in.data = data
	in.head = bytes.Clone(head)
	in.complete = errors.Is(readErr, io.EOF)
	if in.complete {
		return nil
	}
	return readErr
}

// decompress returns a reader for the decompressed data, or nil if the data is not compressed.
func (in *input) decompress(r io.Reader, head []byte) (_ io.Reader, err error) {
	switch {
	case hasPrefix(head, "\x1f\x8b"):
		in.compression = "gzip"
		return gzip.NewReader(r)
	case hasPrefix(head, "BZh") && len(head) > 4 && (hasPrefix(head[4:], "1AY&SY") || hasPrefix(head[4:], "\x17rE8P")):
		in.compression = "bzip2"
		return bzip2.NewReader(r), nil
	case hasPrefix(head, "\x28\xb5\x2f\xfd"), hasPrefix(head, "\x50\x2a\x4d\x18"):
		// pzstd starts with a skippable frame.
		in.compression = "zstd"
		in.closeDecoder()
		in.zstd, err = zstd.NewReader(r, zstd.WithDecoderConcurrency(1))
		return in.zstd, err
	}
	return nil, nil
}

// sample returns a reader for the complete lines in head, or for all of head if it has none.
func (in *input) sample(terminator byte) io.Reader {
	if end := bytes.LastIndexByte(in.head, terminator); end >= 0 && !in.complete {
		return bytes.NewReader(in.head[:end+1])
	}
	return bytes.NewReader(in.head)
}

// seek moves to an offset in the text.
func (in *input) seek(offset int64) error {
	if !in.seekable {
		return fmt.Errorf("%s can be read only once", in.name)
	}

	// An offset in decoded text has no known position in the file, so reading starts over.
	if _, err := in.file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if err := in.start(in.file); err != nil {
		return err
	}
	if _, err := io.CopyN(io.Discard, in.data, offset); err != nil {
		return fmt.Errorf("reading %s up to byte %d: %w", in.name, offset, err)
	}
	return nil
}

func (in *input) closeDecoder() {
	if in.zstd != nil {
		in.zstd.Close()
	}
}

func (in *input) close() error {
	in.closeDecoder()
	if in.file == nil {
		return nil
	}
	return in.file.Close()
}
