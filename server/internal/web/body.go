package web

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"os"
	"time"

	"github.com/lianadb/liana/server/internal/capacity"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// readBody reads the whole request body into memory and replaces r.Body with it. Reading it first
// ensures that a slow client ties up only its connection, not an RPC.
func (a *Adapter) readBody(w http.ResponseWriter, r *http.Request, body *meteredBody) error {
	hasBody := r.Method == http.MethodPost || r.Method == http.MethodPut || r.Method == http.MethodPatch
	switch {
	case hasBody:
		if err := checkContentType(r); err != nil {
			return err
		}
	case r.ContentLength == 0:
		r.Body = http.NoBody
		return nil
	}

	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Now().Add(a.cfg.IOTimeout)) // not every ResponseWriter supports deadlines
	b, err := io.ReadAll(body)
	switch _, tooLarge := errors.AsType[*http.MaxBytesError](err); {
	case errors.Is(err, capacity.ErrExhausted):
		return err
	case tooLarge:
		return fmt.Errorf("%w of %d bytes", rpcerr.ErrBodyTooLarge, a.cfg.MaxBodyBytes)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("%w within %v", rpcerr.ErrSlowBody, a.cfg.IOTimeout)
	case err != nil:
		return fmt.Errorf("%w: it could not be read completely", rpcerr.ErrBody)
	}
	_ = rc.SetReadDeadline(time.Time{}) // Clear the deadline: net/http keeps reading to detect a disconnect.

	// Tolerate "{}" even if the method takes no body, because some HTTP libraries send it with every request.
	if content := bytes.TrimSpace(b); !hasBody && len(content) > 0 && string(content) != "{}" {
		return fmt.Errorf("%w: a %s request takes no body; put its fields in the query string",
			rpcerr.ErrBody, r.Method)
	}

	weight, err := a.cfg.Weigh(b)
	if err != nil {
		return err
	}
	if err := body.charge(weight - body.n); err != nil {
		return err
	}

	r.Body = io.NopCloser(bytes.NewReader(b))
	return nil
}

// meteredBody charges the bytes of a request body to the server's memory budget as they arrive.
type meteredBody struct {
	io.ReadCloser
	memory capacity.Share
	n      int64
}

func (b *meteredBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err := b.charge(int64(n)); err != nil {
		return 0, err
	}
	return n, err
}

func (b *meteredBody) charge(n int64) error {
	if n <= 0 {
		return nil
	}
	if err := b.memory.Grow(b.n, n); err != nil {
		return err
	}

	b.n += n
	return nil
}

func (b *meteredBody) release() { b.memory.Release(b.n) }

// checkContentType accepts only uncompressed JSON. Other content types are unsafe, because any web
// page can post a form or plain text to another origin without a CORS preflight request.
func checkContentType(r *http.Request) error {
	mediaType, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil || mediaType != "application/json" || r.Header.Get("Content-Encoding") != "" {
		return rpcerr.ErrContentType
	}
	return nil
}

// timeoutWriter applies a timeout to each write of a response.
type timeoutWriter struct {
	http.ResponseWriter
	timeout time.Duration
}

// Unwrap supports http.ResponseController.
func (w *timeoutWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *timeoutWriter) Write(b []byte) (int, error) {
	w.setDeadline()
	return w.ResponseWriter.Write(b)
}

// setDeadline starts the write timeout. Package net/http clears it when the request ends.
func (w *timeoutWriter) setDeadline() {
	_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(w.timeout))
}

// FlushError flushes the response and clears the write deadline. Otherwise HTTP/2 would reset an
// idle stream when the deadline passes, even with nothing left to write.
func (w *timeoutWriter) FlushError() error {
	rc := http.NewResponseController(w.ResponseWriter)
	err := rc.Flush()
	_ = rc.SetWriteDeadline(time.Time{})
	return err
}
