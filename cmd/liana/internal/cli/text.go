package cli

import (
	"bytes"
	"io"
	"os"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// DecodeText converts the content of a text file to UTF-8. A byte order mark decides the encoding, and e applies if
// there is none. Use encoding.Nop for UTF-8, which leaves invalid bytes for the caller to report.
func DecodeText(r io.Reader, e encoding.Encoding) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(e.NewDecoder()))
}

// ReadText returns the text of a small file that is in UTF-8 or has a byte order mark.
func ReadText(name string) ([]byte, error) {
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(DecodeText(bytes.NewReader(data), encoding.Nop))
}
