package snapshot

import (
	"errors"
	"math/rand/v2"
	"net"
	"time"

	"github.com/lianadb/liana/kv"
)

// Outgoing is a snapshot that is ready to be sent.
type Outgoing struct {
	View    kv.Snapshot // closed as soon as the rows have been sent
	Parts   kv.SpanSet
	Applied Applied
	Bytes   int64 // estimated size on disk
	// Replaced reports whether the sending replica has started to install another snapshot since View
	// was opened. Installing one removes rows even from an open View, so the rows that were sent may
	// be incomplete.
	Replaced func() bool
	// Attempted is set by Send if the receiver has asked for the rows, or has no room for them.
	Attempted bool
}

// Close releases o.View. It is idempotent.
func (o *Outgoing) Close() error {
	v := o.View
	o.View = nil
	if v == nil {
		return nil
	}
	return v.Close()
}

// Send transfers the snapshot over conn. term is the sending leader's Raft term. The returned
// handle is valid until conn is closed.
func (o *Outgoing) Send(conn net.Conn, term uint64, throttle Throttle) (Handle, error) {
	h := header{Handle{rand.Uint64(), o.Applied}, term, o.Bytes, o.Parts.Data}
	w := newBlockWriter(conn, throttle.wait)
	w.buf = append(w.buf, h.encode()...)
	if err := w.flush(); err != nil {
		return Handle{}, err
	}

	// The receiver answers the header first, so a snapshot that it rejects or does not need costs no transfer.
	code, err := awaitResponse(conn, codeSendRows, codeUpToDate)
	o.Attempted = code == codeSendRows || errors.Is(err, ErrNoSpace)
	if err != nil {
		return h.Handle, err
	}
	if code == codeUpToDate {
		return h.Handle, nil
	}

	for _, span := range o.Parts.Spans() {
		if err := kv.ForEach(o.View, span, w.writeRow); err != nil {
			return Handle{}, err
		}
	}
	if err := errors.Join(w.finish(), o.Close()); err != nil {
		return Handle{}, err
	}

	// The receiver cannot tell that rows are missing. Without the handle, it never installs them.
	if o.Replaced() {
		return Handle{}, ErrReplaced
	}

	_, err = awaitResponse(conn, codeReceived)
	return h.Handle, err
}

func awaitResponse(conn net.Conn, wanted ...responseCode) (responseCode, error) {
	if err := conn.SetReadDeadline(time.Now().Add(StallTimeout)); err != nil {
		return 0, err
	}
	return readResponse(conn, wanted...)
}
