package commands

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxFileVertices limits the memory for the vertices in --vertices-file.
const maxFileVertices = 1_000_000

func addVerticesFileFlag(cmd *cobra.Command, path *string) {
	cmd.Flags().StringVar(path, "vertices-file", "", "read vertices from this file, one type:id per line")
}

// readVertices returns the vertices in the file at path, unless that is empty, and those in args.
func readVertices(args []string, path string) (vertices []*lianav1.Vertex, err error) {
	if path != "" {
		if vertices, err = readVertexFile(path); err != nil {
			return nil, err
		}
	}

	for _, arg := range args {
		v, err := cli.ParseVertex("VERTEX", arg)
		if err != nil {
			return nil, err
		}
		vertices = append(vertices, v)
	}
	return vertices, nil
}

func readVertexFile(path string) (vertices []*lianav1.Vertex, err error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, cli.Usagef("--vertices-file: %v", err)
	}
	defer file.Close()

	lines := bufio.NewScanner(file)
	for n := 1; lines.Scan(); n++ {
		if strings.TrimSpace(lines.Text()) == "" {
			continue
		}
		if len(vertices) == maxFileVertices {
			return nil, cli.Usagef("--vertices-file: has more than %d vertices; split it", maxFileVertices)
		}

		v, err := parseVertexLine(fmt.Sprintf("--vertices-file: line %d", n), lines.Text())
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

// parseVertexLine is the inverse of cli.FormatVertex, which quotes an ID that has special characters.
func parseVertexLine(name, line string) (*lianav1.Vertex, error) {
	v, err := cli.ParseVertex(name, line)
	if err != nil {
		return nil, err
	}

	if strings.HasPrefix(v.Id, `"`) {
		if v.Id, err = strconv.Unquote(v.Id); err != nil {
			return nil, cli.Usagef(`%s: an ID that starts with a quote must be quoted, such as user:"\"a"`, name)
		}
	} else if strings.TrimSpace(v.Id) != v.Id {
		return nil, cli.Usagef(`%s: remove the space around the ID, or quote the ID, such as user:"a "`, name)
	}
	return v, nil
}
