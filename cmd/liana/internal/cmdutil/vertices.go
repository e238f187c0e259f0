package cmdutil

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxFileVertices limits the memory for the vertices in --vertices-file.
const maxFileVertices = 1_000_000

// AddVerticesFileFlag adds --vertices-file. ReadVertices reads that file.
func AddVerticesFileFlag(cmd *cobra.Command, path *string) {
	const usage = "read vertices from this `file`, one type:id per line and nothing else"
	cmd.Flags().Func("vertices-file", usage, func(name string) error {
		switch {
		case name == "": // With `undo --after`, no file would select every vertex.
			return errors.New("must not be empty")
		case *path != "":
			return errors.New("can be given only once; concatenate the files")
		}
		*path = name
		return nil
	})
}

// ReadVertices returns the vertices in the file at path, unless that is empty, and those in args.
func ReadVertices(args []string, path string) (vertices []*lianav1.Vertex, err error) {
	if path != "" {
		if vertices, err = readVertexFile(path); err != nil {
			return nil, err
		}
	}

	for _, arg := range args {
		v, err := ParseVertexArg(arg)
		if err != nil {
			return nil, err
		}
		vertices = append(vertices, v)
	}
	return vertices, nil
}

// ParseVertexArg rejects an argument such as "user:a,user:b", which is a valid string ID but more likely a list.
func ParseVertexArg(arg string) (*lianav1.Vertex, error) {
	v, err := cli.ParseVertex("VERTEX", arg)
	if err != nil {
		return nil, err
	}

	for i, part := range strings.FieldsFunc(v.Id, isSeparator) {
		if i > 0 && strings.HasPrefix(part, v.Type+":") {
			return nil, cli.Usagef("VERTEX: %q looks like a list; pass each vertex as an argument of its own, "+
				"or quote the ID in a --vertices-file if it is one vertex", arg)
		}
	}
	return v, nil
}

// isSeparator reports whether r is more likely to end a column of a list than to be part of an ID.
func isSeparator(r rune) bool { return r == ',' || r == ';' || r == ' ' || !strconv.IsPrint(r) }

func readVertexFile(path string) (vertices []*lianav1.Vertex, err error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, cli.Usagef("--vertices-file: %v", err)
	}
	defer file.Close()

	lines := bufio.NewScanner(cli.DecodeText(file))
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" {
			continue
		}
		if !utf8.ValidString(line) {
			return nil, cli.Usagef("--vertices-file: line %d is not valid UTF-8; save the file as UTF-8", n)
		}
		if len(vertices) == maxFileVertices {
			return nil, cli.Usagef("--vertices-file: has more than %d vertices; split it", maxFileVertices)
		}

		v, err := parseVertexLine(fmt.Sprintf("--vertices-file: line %d", n), line)
		if err != nil {
			return nil, err
		}
		vertices = append(vertices, v)
	}
	if err := lines.Err(); err != nil {
		return nil, cli.Usagef("--vertices-file: %v", err)
	}

	// With `undo --after`, an empty list would select every vertex.
	if len(vertices) == 0 {
		return nil, cli.Usagef("--vertices-file: %s has no vertices", path)
	}
	return vertices, nil
}

// FormatVertexLine returns the line of a --vertices-file for v.
func FormatVertexLine(v *lianav1.Vertex) string {
	if strings.ContainsFunc(v.GetId(), isSeparator) {
		return v.GetType() + ":" + strconv.Quote(v.GetId())
	}
	return cli.FormatVertex(v)
}

// parseVertexLine is the inverse of FormatVertexLine. Any text is a valid string ID, so a second column or a comment
// would otherwise become part of the ID, and the command would miss the vertex.
func parseVertexLine(name, line string) (*lianav1.Vertex, error) {
	v, err := cli.ParseVertex(name, line)
	if err != nil {
		return nil, err
	}

	if strings.HasPrefix(v.Id, `"`) {
		if v.Id, err = strconv.Unquote(v.Id); err != nil {
			return nil, cli.Usagef(`%s: an ID that starts with a quote must be quoted, such as user:"\"a"`, name)
		}
	} else if strings.ContainsFunc(v.Id, isSeparator) {
		return nil, cli.Usagef("%s: %q has a comma, a semicolon, a space or an invisible character; "+
			"keep only type:id, or write %s if all of it is the ID", name, line, FormatVertexLine(v))
	}
	return v, nil
}
