package resp

import (
	"strconv"
	"strings"

	"github.com/tidwall/redcon"
)

// replyWriter encodes replies in the client's protocol version.
type replyWriter struct {
	buf        []byte
	resp3      bool
	errorCount int
	// retrySafe is true if the client can safely resend its commands. If it is false, the error
	// prefix TRYAGAIN is replaced with REFUSED, which clients do not retry.
	retrySafe bool
}

func (w *replyWriter) int(v int64)         { w.buf = redcon.AppendInt(w.buf, v) }
func (w *replyWriter) ok()                 { w.buf = redcon.AppendOK(w.buf) }
func (w *replyWriter) simple(text string)  { w.buf = redcon.AppendString(w.buf, text) }
func (w *replyWriter) bulk(b []byte)       { w.buf = redcon.AppendBulk(w.buf, b) }
func (w *replyWriter) bulkString(s string) { w.buf = redcon.AppendBulkString(w.buf, s) }
func (w *replyWriter) arrayHeader(n int)   { w.buf = redcon.AppendArray(w.buf, n) }

func (w *replyWriter) boolInt(b bool) {
	if b {
		w.int(1)
	} else {
		w.int(0)
	}
}

// bulkInt writes an integer as a bulk string, which is how Redis returns stored values.
func (w *replyWriter) bulkInt(v int64) {
	var digits [20]byte
	w.bulk(strconv.AppendInt(digits[:0], v, 10))
}

func (w *replyWriter) error(text string) {
	w.errorCount++
	if rest, ok := strings.CutPrefix(text, "TRYAGAIN "); ok && !w.retrySafe {
		text = "REFUSED " + rest
	}
	w.buf = redcon.AppendError(w.buf, text)
}

func (w *replyWriter) null() {
	if w.resp3 {
		w.buf = append(w.buf, "_\r\n"...)
		return
	}
	w.buf = redcon.AppendNull(w.buf)
}

// mapHeader starts a map of n pairs.
func (w *replyWriter) mapHeader(n int) { w.aggregateHeader('%', n, 2) }

// setHeader starts a set of n members.
func (w *replyWriter) setHeader(n int) { w.aggregateHeader('~', n, 1) }

// aggregateHeader starts a RESP3 aggregate of n entries. RESP2 uses a flat array instead.
func (w *replyWriter) aggregateHeader(typeByte byte, n, elemsPerEntry int) {
	if !w.resp3 {
		w.arrayHeader(n * elemsPerEntry)
		return
	}
	w.buf = strconv.AppendInt(append(w.buf, typeByte), int64(n), 10)
	w.buf = append(w.buf, '\r', '\n')
}

// verbatim writes human-readable text as a RESP3 verbatim string or a RESP2 bulk string.
func (w *replyWriter) verbatim(s string) {
	if !w.resp3 {
		w.bulkString(s)
		return
	}
	w.buf = strconv.AppendInt(append(w.buf, '='), int64(len(s)+4), 10)
	w.buf = append(append(append(w.buf, "\r\ntxt:"...), s...), '\r', '\n')
}
