package export

import (
	"fmt"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// HiddenPolicy says what an export does with the edges of hidden vertices.
type HiddenPolicy string

// These are the values of --hidden.
const (
	StopAtHidden  HiddenPolicy = "stop"
	IncludeHidden HiddenPolicy = "include"
	OmitHidden    HiddenPolicy = "omit"
)

// hiddenEdgeError is the error with which StopAtHidden ends an export.
func hiddenEdgeError(e *lianav1.Edge) error {
	return fmt.Errorf("the edge %s is hidden; add --hidden include to export hidden edges like all others, "+
		"or --hidden omit to leave them out", cli.FormatEdge(e))
}
