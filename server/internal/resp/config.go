package resp

import (
	"errors"
	"fmt"
	"time"
)

// Config limits the resources that clients can use. Its field comments appear in docs/reference/settings.md.
type Config struct {
	// MaxConnections limits the number of open connections.
	MaxConnections int `yaml:"max_connections"`
	// IdleTimeout is the time after which a connection that sends no complete command is closed. 0 means never.
	IdleTimeout time.Duration `yaml:"idle_timeout"`
	// MaxArgs limits the number of arguments of a command.
	MaxArgs int `yaml:"-"`
	// MaxCommandBytes limits the total size of a command's arguments. A larger command closes the connection.
	MaxCommandBytes int `yaml:"max_command_bytes"`
	// MaxOutputBytes limits the size of the replies that are buffered for one client. A client is
	// disconnected if it has pending replies and reads nothing for the duration of WriteTimeout.
	MaxOutputBytes int           `yaml:"-"`
	WriteTimeout   time.Duration `yaml:"-"`
	// MaxBufferBytes limits the combined buffer size of all connections. The first 8 KiB of each
	// connection does not count.
	MaxBufferBytes int `yaml:"max_buffer_bytes"`
	// RequestTimeout limits the time to execute one batch of pipelined commands. It should be shorter than
	// the clients' timeout, because a client that times out and retries can increment a counter twice.
	RequestTimeout time.Duration `yaml:"request_timeout"`
}

// Defaults returns the default configuration.
func Defaults() Config {
	return Config{
		MaxConnections:  10_000,
		IdleTimeout:     10 * time.Minute,
		MaxArgs:         1 << 16,
		MaxCommandBytes: 1 << 20,
		MaxOutputBytes:  16 << 20,
		WriteTimeout:    10 * time.Second,
		MaxBufferBytes:  128 << 20,
		RequestTimeout:  2500 * time.Millisecond, // go-redis times out and retries after 3 seconds
	}
}

// minCommandBytes is the smallest valid MaxCommandBytes. It leaves room for ordinary commands.
const minCommandBytes = 4 << 10

// Validate returns an error that names each invalid field by its YAML key.
func (c Config) Validate() error {
	return errors.Join(
		checkMin("max_connections", c.MaxConnections, 1),
		checkMin("max_command_bytes", c.MaxCommandBytes, minCommandBytes),
		checkMin("max_buffer_bytes", c.MaxBufferBytes, 2*c.MaxCommandBytes),
		checkMin("idle_timeout", c.IdleTimeout, 0),
		checkMin("request_timeout", c.RequestTimeout, 10*time.Millisecond),
	)
}

func checkMin[T int | time.Duration](field string, value, lowest T) error {
	if value < lowest {
		return fmt.Errorf("resp.%s: %v is out of range (allowed: %v or more)", field, value, lowest)
	}
	return nil
}
