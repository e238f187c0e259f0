package migrate

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// fingerprintBytes is the length of the file prefix that is hashed to detect a changed file.
const fingerprintBytes = 64 << 10

// inputFile is an open input file. Reads from data are decompressed if necessary.
type inputFile struct {
	name       string
	file       *os.File // nil for standard input
	size       int64    // bytes on disk
	identity   string   // size, modification time and prefix hash
	compressed bool
	raw        *countingReader // counts bytes before decompression
	data       io.Reader
}

type countingReader struct {
	r io.Reader
	n int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	return n, err
}

// openInput opens a file, or stdin for "-". If compressed is set, the data must be gzip.
func openInput(name string, stdin io.Reader, compressed bool) (*inputFile, error) {
	f := &inputFile{name: name, compressed: compressed}
	if name == "-" {
		f.raw = &countingReader{r: stdin}
		return f, f.detectGzip(bufio.NewReaderSize(f.raw, fingerprintBytes))
	}
	var err error
	if f.file, err = os.Open(name); err != nil {
		return nil, err
	}
	f.raw = &countingReader{r: f.file}
	buffered := bufio.NewReaderSize(f.raw, fingerprintBytes)
	if err = f.fingerprint(buffered); err == nil {
		err = f.detectGzip(buffered)
	}
	if err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

func (f *inputFile) fingerprint(r *bufio.Reader) error {
	info, err := f.file.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		return fmt.Errorf("%s is a directory", f.name)
	}
	head, err := r.Peek(fingerprintBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("reading %s: %w", f.name, err)
	}
	sum := sha256.Sum256(head)
	f.size = info.Size()
	f.identity = fmt.Sprintf("size=%d mtime=%d prefix_sha256=%s",
		f.size, info.ModTime().UnixNano(), hex.EncodeToString(sum[:]))
	return nil
}

func (f *inputFile) detectGzip(r *bufio.Reader) error {
	magic, _ := r.Peek(2) // A file shorter than two bytes cannot be gzip.
	if !bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		if f.compressed {
			return fmt.Errorf("--gzip is set, but %s is not gzip data", f.name)
		}
		f.data = r
		return nil
	}
	f.compressed = true
	decompressed, err := gzip.NewReader(r)
	if err != nil {
		return fmt.Errorf("reading %s: %w", f.name, err)
	}
	f.data = gzipErrorReader{decompressed, f.name}
	return nil
}

// gzipErrorReader adds the file name and an explanation to decompression errors.
type gzipErrorReader struct {
	r    io.Reader
	name string
}

func (c gzipErrorReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		err = fmt.Errorf("reading %s: the gzip data is truncated: %w", c.name, err)
	case err != nil && !errors.Is(err, io.EOF):
		err = fmt.Errorf("reading %s: %w", c.name, err)
	}
	return n, err
}

// skip advances to an offset in the decompressed data.
func (f *inputFile) skip(offset int64) error {
	if f.file != nil && !f.compressed {
		if _, err := f.file.Seek(offset, io.SeekStart); err != nil {
			return fmt.Errorf("reading %s: %w", f.name, err)
		}
		f.raw.n = offset
		f.data = f.raw
		return nil
	}
	if _, err := io.CopyN(io.Discard, f.data, offset); err != nil {
		return fmt.Errorf("reading %s up to byte %d: %w", f.name, offset, err)
	}
	return nil
}

// checkOutputPaths rejects output files that would overwrite the input file or each other.
func checkOutputPaths(input, rejects string, progress progressFile) error {
	switch {
	case sameFile(rejects, input):
		return cli.Usagef("--rejects: %s is the input file; choose another path", rejects)
	case sameFile(progress.name, input), sameFile(progress.tempName(), input):
		return cli.Usagef("--progress-file: would overwrite the input file %s; choose another path", input)
	case sameFile(rejects, progress.name):
		return cli.Usagef("--rejects: %s is the progress file; choose another path", rejects)
	}
	return nil
}

// sameFile reports whether two paths refer to the same file, which need not exist.
func sameFile(a, b string) bool {
	if a == "" || b == "" {
		return false
	}
	if filepath.Clean(a) == filepath.Clean(b) {
		return true
	}
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// fraction returns how much of the file has been read, from 0 to 1, or -1 if that is unknown.
func (f *inputFile) fraction() float64 {
	if f.file == nil || f.size == 0 {
		return -1
	}
	return float64(f.raw.n) / float64(f.size)
}

func (f *inputFile) close() error {
	if f.file == nil {
		return nil
	}
	return f.file.Close()
}
