package peer

import (
	"errors"
	"fmt"
	"io"

	"github.com/lianadb/liana/graph"
)

// The protocol version covers all hand-written encodings between nodes, such as that of lookups. The files
// testdata/protocol.v*.txt pin each version. An encoding that changes needs a new version, which a node may use only
// at a new feature level. oldestProtocol may rise one release after that.
const (
	oldestProtocol = 1
	newestProtocol = 1
)

// offerMagic starts an offer, whose format can never change. Its first byte differs from those of the other protocols
// on the port.
const offerMagic = "\xf6LianaProtocol"

var (
	errNotPeerPort = errors.New("the other end is not the peer port of a compatible version of Liana")
	// errNoOffer means that the other end has answered an offer as a gRPC server does. The nodes of feature level 1
	// do that, because they pass all connections that they do not recognize to gRPC.
	errNoOffer = errors.New("the other end does not state its protocol version")
)

// An offer is the range of protocol versions that a node understands.
type offer struct{ oldest, newest byte }

func ownOffer() offer { return offer{oldestProtocol, newestProtocol} }

func (o offer) encode() []byte { return append([]byte(offerMagic), o.oldest, o.newest) }

func readOffer(r io.Reader) (offer, error) {
	b := make([]byte, len(offerMagic)+2)
	n, err := io.ReadFull(r, b[:1])
	if n == 1 && b[0] == 0 { // The length of an HTTP/2 SETTINGS frame starts with this byte.
		return offer{}, errNoOffer
	}
	if err == nil {
		_, err = io.ReadFull(r, b[1:])
	}
	if err != nil {
		return offer{}, fmt.Errorf("exchange protocol versions: %w", err)
	}

	if string(b[:len(offerMagic)]) != offerMagic {
		return offer{}, errNotPeerPort
	}
	return offer{b[len(offerMagic)], b[len(offerMagic)+1]}, nil
}

// check returns an incompatibleError unless this node understands a version of another node's offer.
func (o offer) check() error {
	if o.oldest <= newestProtocol && o.newest >= oldestProtocol {
		return nil
	}
	return incompatibleError(fmt.Sprintf("it speaks versions %d to %d of the peer protocol, and this node %d to %d",
		o.oldest, o.newest, oldestProtocol, newestProtocol))
}

// answerOffer exchanges offers on an accepted connection. It responds to any offer, so that both nodes can report a
// mismatch.
func answerOffer(conn io.ReadWriter) error {
	other, err := readOffer(conn)
	if err != nil {
		return err
	}
	if _, err := conn.Write(ownOffer().encode()); err != nil {
		return err
	}
	return other.check()
}

// An incompatibleError is the reason for which a node is refused. No request has been sent to that node, so the error
// matches graph.ErrUnreachable.
type incompatibleError string

func (e incompatibleError) Error() string {
	return "the node runs an incompatible build of Liana: " + string(e)
}

func (incompatibleError) Unwrap() error { return graph.ErrUnreachable }
