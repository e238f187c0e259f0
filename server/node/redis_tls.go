package node

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
)

// redisTLSConfig returns the TLS configuration for a connection to addr, or nil if base is nil.
//
// A Redis Cluster or a sentinel usually announces IP addresses, but the certificates of a managed service have
// only its host name. A server at an IP address may therefore present a certificate either for that address or
// for a host name among the configured addresses.
func redisTLSConfig(base *tls.Config, configured []string, addr string) *tls.Config {
	ip, _, _ := net.SplitHostPort(addr) // The dial fails if addr is malformed.
	if base == nil || net.ParseIP(ip) == nil {
		return base
	}

	var names []string
	for _, a := range configured {
		if name, _, _ := net.SplitHostPort(a); name != "" && net.ParseIP(name) == nil {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return base
	}

	// Package tls can verify only one name, so VerifyConnection replaces its check.
	conf := base.Clone()
	conf.ServerName = names[0]
	conf.InsecureSkipVerify = true
	conf.VerifyConnection = func(state tls.ConnectionState) error {
		leaf := state.PeerCertificates[0]
		options := x509.VerifyOptions{DNSName: ip, Roots: base.RootCAs, Intermediates: x509.NewCertPool()}
		if i := slices.IndexFunc(names, func(name string) bool { return leaf.VerifyHostname(name) == nil }); i >= 0 {
			options.DNSName = names[i]
		}
		for _, cert := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(cert)
		}

		_, err := leaf.Verify(options)
		return err
	}
	return conf
}
