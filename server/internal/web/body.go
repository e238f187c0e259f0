package web

import (
	"bytes"
	"errors"
	"io"
	"mime"
	"net/http"
	"os"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// readBody replaces the body of r by what was read of it. It is read whole before
// anything else: a slow client holds a connection meanwhile, and nothing more.
func (d *Gateway) readBody(w http.ResponseWriter, r *http.Request) error {
	takes := r.Method == http.MethodPost || r.Method == http.MethodPut || r.Method == http.MethodPatch
	switch {
	case takes:
		if err := checkType(r); err != nil {
			return err
		}
	case r.ContentLength == 0:
		r.Body = http.NoBody
		return nil
	}
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Now().Add(d.cfg.IOTimeout)) // a connection without has none
	b, err := io.ReadAll(r.Body)
	var large *http.MaxBytesError
	_, judged := status.FromError(err)
	switch {
	case err != nil && judged:
		return err
	case errors.As(err, &large):
		return &refusal{http: http.StatusRequestEntityTooLarge, code: codes.ResourceExhausted, reason: reasonTooLarge,
			message: "the body is larger than " + strconv.Itoa(d.cfg.MaxBodyBytes) + " bytes"}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return &refusal{http: http.StatusRequestTimeout, code: codes.DeadlineExceeded, reason: reasonSlowBody,
			message: "the body did not arrive within " + d.cfg.IOTimeout.String()}
	case err != nil:
		return &refusal{http: http.StatusBadRequest, code: codes.InvalidArgument, reason: reasonBody, message: "the body cannot be read"}
	}
	_ = rc.SetReadDeadline(time.Time{}) // from here on the connection is read to see its end
	// Some HTTP libraries send an empty object with every request.
	if content := bytes.TrimSpace(b); !takes && len(content) > 0 && string(content) != "{}" {
		return &refusal{http: http.StatusBadRequest, code: codes.InvalidArgument, reason: reasonBody,
			message: "a " + r.Method + " request takes no body; put its fields in the query string"}
	}
	r.Body = io.NopCloser(bytes.NewReader(b))
	return nil
}

// heldBody is counted as it comes, until its request is answered.
type heldBody struct {
	io.ReadCloser
	hold func(n int) error
	n    int
}

func (b *heldBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.n += n
	if refused := b.hold(n); refused != nil {
		return n, refused
	}
	return n, err
}

func (b *heldBody) release() { _ = b.hold(-b.n) } // less is never refused

// checkType refuses what is not said to be JSON. A form or plain text may be posted by
// any page without asking first.
func checkType(r *http.Request) error {
	kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil || kind != "application/json" || r.Header.Get("Content-Encoding") != "" {
		return &refusal{http: http.StatusUnsupportedMediaType, code: codes.InvalidArgument, reason: reasonBody,
			message: "the body is to be JSON, not compressed, with the header Content-Type: application/json"}
	}
	return nil
}

// patientWriter gives a client so long to take each part of an answer.
type patientWriter struct {
	http.ResponseWriter
	patience time.Duration
}

// Unwrap is for http.ResponseController.
func (w *patientWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *patientWriter) Write(b []byte) (int, error) {
	w.wait()
	return w.ResponseWriter.Write(b)
}

// wait begins to wait for the client. net/http takes the deadline off at the end of the request.
func (w *patientWriter) wait() {
	_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(w.patience))
}

// FlushError is for http.ResponseController. What was flushed has been taken, and the next part
// may be long in coming: at a deadline HTTP/2 ends a stream of which nothing is left to write, too.
func (w *patientWriter) FlushError() error {
	rc := http.NewResponseController(w.ResponseWriter)
	err := rc.Flush()
	_ = rc.SetWriteDeadline(time.Time{})
	return err
}
