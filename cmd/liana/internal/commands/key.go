package commands

import (
	"context"
	"os"
	"strings"
)

// apiKey is sent with every call; empty: none is. It comes from a file or the environment
// and never from an argument, which every user of the machine could read.
type apiKey string

func (c *Conn) loadKey() (apiKey, error) {
	path := c.KeyFile
	if path == "" {
		if key := os.Getenv("LIANA_KEY"); key != "" {
			return apiKey(key), nil
		}
		path = os.Getenv("LIANA_KEY_FILE")
	}
	if path == "" {
		return "", nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", Usagef("the API key: %v", err)
	}
	key := strings.TrimSpace(string(text))
	if key == "" || strings.ContainsAny(key, " \t\r\n") {
		return "", Usagef("the API key: %s does not hold one key and nothing else", path)
	}
	return apiKey(key), nil
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (k apiKey) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if k == "" {
		return nil, nil
	}
	return map[string]string{"authorization": "Bearer " + string(k)}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials: a server on this
// machine needs no TLS.
func (apiKey) RequireTransportSecurity() bool { return false }
