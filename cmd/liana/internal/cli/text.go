package cli

import (
	"bytes"
	"io"
	"os"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// DecodeText returns the text of a file that is in UTF-8 or has a byte order mark. It leaves invalid UTF-8 for the
// caller to report.
func DecodeText(r io.Reader) io.Reader { return DecodeTextAs(r, encoding.Nop) }

// DecodeTextAs is like DecodeText, but a file without a byte order mark has the encoding e.
func DecodeTextAs(r io.Reader, e encoding.Encoding) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(e.NewDecoder()))
}

// ReadText is like os.ReadFile followed by DecodeText.
func ReadText(name string) ([]byte, error) {
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(DecodeText(bytes.NewReader(data)))
}
