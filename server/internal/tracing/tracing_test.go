package tracing

import (
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
)

func TestOnlyTheSettingSelectsTLS(t *testing.T) {
	const tlsHandshake, plainHTTP2 = "\x16\x03", "PR"
	for _, c := range []struct {
		name, variable, value string
		tls                   bool
		want                  string
	}{
		{"plain endpoint", "OTEL_EXPORTER_OTLP_ENDPOINT", "http://ADDR", true, tlsHandshake},
		{"insecure", "OTEL_EXPORTER_OTLP_INSECURE", "true", true, tlsHandshake},
		{"secure endpoint", "OTEL_EXPORTER_OTLP_ENDPOINT", "https://ADDR", false, plainHTTP2},
	} {
		t.Run(c.name, func(t *testing.T) {
			collector, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer collector.Close()
			addr := collector.Addr().String()
			t.Setenv(c.variable, strings.Replace(c.value, "ADDR", addr, 1))

			tracer, err := Open(Config{Endpoint: addr, TLS: c.tls, SampleRatio: 1}, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			defer tracer.Close()
			_, end := tracer.Start(t.Context(), "span")
			end()
			go tracer.provider.ForceFlush(t.Context())

			conn, err := collector.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			got := make([]byte, len(c.want))
			if _, err := io.ReadFull(conn, got); err != nil || string(got) != c.want {
				t.Errorf("the connection starts with %q, %v; want %q", got, err, c.want)
			}
		})
	}
}
