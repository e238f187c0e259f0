package target

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// These are the languages of a ListDriver.
const (
	Java          = "Java"
	Python        = "Python"
	PythonAsyncio = "Python asyncio"
	TypeScript    = "TypeScript"
)

// A ListDriver is a program of the directory cmd/lianabench/drivers. It reads incoming lists with a language's client
// of Liana, and with its usual client of PostgreSQL. It is not safe for concurrent use.
//
// Its arguments are Liana's address and PostgreSQL's port. With TLS, it also gets LIANA_CA and LIANA_KEY, as the liana
// command does. It answers each line of its input with one line. The fields of a request are separated by tabs, and
// IDS by commas:
//
//	liana IDS VERTEX_TYPE EDGE_TYPE SIZE   Read a page for each ID. The answer is empty.
//	postgres IDS STATEMENT                 Run the statement with each ID as $1. The answer is empty.
//	print                                  Answer with the last page, as "ID UNIX_SECONDS,ID UNIX_SECONDS".
type ListDriver struct {
	*pipedProcess
	language string
	answers  *bufio.Reader
}

// StartListDriver starts the driver that is installed beside the node's lianad, so its client is of the same build. The
// caller must close it.
func StartListDriver(ctx context.Context, language string, node LianaNode, postgres Postgres) (*ListDriver, error) {
	args, err := listDriverArgs(language, filepath.Dir(node.opts.Binary))
	if err != nil {
		return nil, fmt.Errorf("the %s driver is missing (run make -C cmd/lianabench build-drivers): %w", language, err)
	}

	cmd := exec.CommandContext(ctx, args[0], append(args[1:], node.addr, strconv.Itoa(postgres.port))...)
	cmd.Env = append(cmd.Environ(), "LIANA_CA="+node.opts.caFile, "LIANA_KEY="+node.opts.apiKey)
	p, err := startPiped(cmd)
	if err != nil {
		return nil, err
	}
	return &ListDriver{pipedProcess: p, language: language, answers: bufio.NewReader(p.out)}, nil
}

// listDriverArgs returns the command line of a driver that is installed in a subdirectory of bin.
func listDriverArgs(language, bin string) ([]string, error) {
	if language == PythonAsyncio {
		args, err := listDriverArgs(Python, bin)
		return append(args, "--asyncio"), err
	}

	dir := filepath.Join(bin, strings.ToLower(language))
	if language == Java {
		classPath, err := javaClassPath(dir)
		if err != nil {
			return nil, err
		}

		jdbc := filepath.Join(dir, "postgresql.jar")
		_, err = os.Stat(jdbc)
		return []string{"java", "-cp", classPath + string(filepath.ListSeparator) + jdbc, "ListDriver"}, err
	}

	program, script := "node", filepath.Join(dir, "list-driver.mts")
	if language == Python {
		program, script = filepath.Join(dir, "bin", "python"), filepath.Join(dir, "list_driver.py")
	}
	_, err := os.Stat(script)
	return []string{program, script}, err
}

// ReadLiana reads the newest incoming edges of each vertex.
func (d *ListDriver) ReadLiana(ids []string, vertexType, edgeType string, size int) error {
	_, err := d.ask("liana", strings.Join(ids, ","), vertexType, edgeType, strconv.Itoa(size))
	return err
}

// ReadPostgres runs a prepared statement for each ID. Its columns must be an ID and a time.
func (d *ListDriver) ReadPostgres(ids []string, statement string) error {
	_, err := d.ask("postgres", strings.Join(ids, ","), statement)
	return err
}

// LastPage returns the ID and the time of each edge of the page that was read last.
func (d *ListDriver) LastPage() ([]string, error) {
	page, err := d.ask("print")
	return strings.FieldsFunc(page, func(r rune) bool { return r == ',' || r == '\n' }), err
}

func (d *ListDriver) ask(fields ...string) (answer string, err error) {
	if _, err = io.WriteString(d.in, strings.Join(fields, "\t")+"\n"); err == nil {
		answer, err = d.answers.ReadString('\n')
	}
	if err != nil {
		return "", d.fail("the "+d.language+" driver", err)
	}
	return answer, nil
}
