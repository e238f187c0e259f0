package migrate_test

import (
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
)

func TestMain(m *testing.M) {
	clitest.RunIfChild()

	// Set the password here, because parallel tests cannot call t.Setenv.
	if err := os.Setenv(datasource.PasswordEnv, clitest.SourcePassword); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m)
}
