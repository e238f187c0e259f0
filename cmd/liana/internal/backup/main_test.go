package backup_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestMain(m *testing.M) {
	clitest.RunIfChild()
	goleak.VerifyTestMain(m)
}
