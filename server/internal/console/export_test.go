package console

import (
	"context"
	"testing"
)

// RefreshScript and StartBrowser serve the tests that start a real node. Those are in package console_test, because
// the node imports this package.
const RefreshScript = refreshScript

// StartBrowser returns the context of a browser tab. See startBrowser.
func StartBrowser(t *testing.T, expected ...string) context.Context {
	t.Helper()
	return startBrowser(t, "", expected...).ctx
}
