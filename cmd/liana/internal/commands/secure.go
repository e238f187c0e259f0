package commands

import (
	"cmp"
	"crypto/tls"
	"net"
	"os"

	"github.com/spf13/pflag"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/server/auth"
)

// secureFlags say how the server is to prove who it is, and the client where it is asked to.
type secureFlags struct {
	tls, insecure bool
	ca, cert, key string
}

func (f *secureFlags) register(flags *pflag.FlagSet) {
	flags.BoolVar(&f.tls, "tls", false, "speak TLS, with a server that an authority of this system certified")
	flags.StringVar(&f.ca, "ca", "", "speak TLS, with a server that the authority in this PEM file certified (default: $LIANA_CA)")
	flags.StringVar(&f.cert, "cert", "", "PEM file of a client's certificate, where the server asks for one (default: $LIANA_CERT)")
	flags.StringVar(&f.key, "cert-key", "", "PEM file of its key (default: $LIANA_CERT_KEY)")
	flags.BoolVar(&f.insecure, "insecure", false, "send an API key to another machine without TLS, for all on the way to read")
}

// credentials are for the connection to addr, on which key is sent.
func (f *secureFlags) credentials(addr string, key apiKey) (credentials.TransportCredentials, error) {
	ca, cert, certKey := cmp.Or(f.ca, os.Getenv("LIANA_CA")), cmp.Or(f.cert, os.Getenv("LIANA_CERT")), cmp.Or(f.key, os.Getenv("LIANA_CERT_KEY"))
	if f.key != "" && cert == "" {
		return nil, usagef("--cert-key requires --cert")
	}
	if !f.tls && ca == "" && cert == "" {
		if host, _, err := net.SplitHostPort(addr); key != "" && !f.insecure && (err != nil || !auth.IsLoopback(host)) {
			return nil, usagef("--addr: %s is another machine, and everybody on the way could read the API key: add --ca FILE or --tls, or --insecure", addr)
		}
		return insecure.NewCredentials(), nil
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		roots, err := auth.LoadCertPool(ca)
		if err != nil {
			return nil, usagef("--ca: %v", err)
		}
		conf.RootCAs = roots
	}
	if cert != "" {
		pair, err := tls.LoadX509KeyPair(cert, certKey)
		if err != nil {
			return nil, usagef("--cert, --cert-key: %v", err)
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return credentials.NewTLS(conf), nil
}
