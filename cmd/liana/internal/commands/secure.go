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

// TLSOptions say how the server is to prove who it is, and the client where it is asked to.
type TLSOptions struct {
	Enabled, Insecure         bool
	CAFile, CertFile, KeyFile string
}

func addTLSFlags(f *TLSOptions, flags *pflag.FlagSet) {
	flags.BoolVar(&f.Enabled, "tls", false, "speak TLS, with a server that an authority of this system certified")
	flags.StringVar(&f.CAFile, "ca", "", "speak TLS, with a server that the authority in this PEM file certified (default: $LIANA_CA)")
	flags.StringVar(&f.CertFile, "cert", "", "PEM file of a client's certificate, where the server asks for one (default: $LIANA_CERT)")
	flags.StringVar(&f.KeyFile, "cert-key", "", "PEM file of its key (default: $LIANA_CERT_KEY)")
	flags.BoolVar(&f.Insecure, "insecure", false, "send an API key to another machine without TLS, for all on the way to read")
}

// credentials are for the connection to addr, on which key is sent.
func (o *TLSOptions) credentials(addr string, key apiKey) (credentials.TransportCredentials, error) {
	ca, cert, certKey := cmp.Or(o.CAFile, os.Getenv("LIANA_CA")), cmp.Or(o.CertFile, os.Getenv("LIANA_CERT")), cmp.Or(o.KeyFile, os.Getenv("LIANA_CERT_KEY"))
	if o.KeyFile != "" && cert == "" {
		return nil, Usagef("--cert-key requires --cert")
	}
	if !o.Enabled && ca == "" && cert == "" {
		if host, _, err := net.SplitHostPort(addr); key != "" && !o.Insecure && (err != nil || !auth.IsLoopback(host)) {
			return nil, Usagef("--addr: %s is another machine, and everybody on the way could read the API key: add --ca FILE or --tls, or --insecure", addr)
		}
		return insecure.NewCredentials(), nil
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		roots, err := auth.LoadCertPool(ca)
		if err != nil {
			return nil, Usagef("--ca: %v", err)
		}
		conf.RootCAs = roots
	}
	if cert != "" {
		pair, err := tls.LoadX509KeyPair(cert, certKey)
		if err != nil {
			return nil, Usagef("--cert, --cert-key: %v", err)
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return credentials.NewTLS(conf), nil
}
