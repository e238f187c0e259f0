package backup

import (
	"cmp"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/s3storage"
	"github.com/lianadb/liana/kv/backup"
)

const s3EndpointFlag = "s3-endpoint"

// withLocation adds the flag and the help text for a command's LOCATION argument.
func withLocation(cmd *cobra.Command) *cobra.Command {
	cmd.Long = cmp.Or(cmd.Long, cmd.Short+".") + `

LOCATION is a local directory or s3://BUCKET/PREFIX. S3 credentials come from the AWS environment
variables, the profile in ~/.aws, a web identity token, or the container or instance role.`
	cmd.Flags().String(s3EndpointFlag, "",
		"URL of an S3-compatible server (default: $AWS_ENDPOINT_URL_S3, $AWS_ENDPOINT_URL, "+
			"the profile's endpoint_url or Amazon S3)")
	return cmd
}

// openRepository opens the LOCATION argument of a command that was passed to withLocation.
func openRepository(cmd *cobra.Command, env *cli.Env, location string, mode backup.Mode) (*backup.Repository, error) {
	endpoint := cmd.Flag(s3EndpointFlag).Value.String()
	if !s3storage.IsURL(location) {
		if endpoint != "" {
			return nil, cli.Usagef("--%s requires a LOCATION that starts with s3://", s3EndpointFlag)
		}
		return backup.OpenDir(location, mode)
	}
	parsed, err := s3storage.ParseLocation(location, endpoint)
	if err != nil {
		return nil, cli.Usagef("%v", err)
	}
	return s3storage.Open(cmd.Context(), parsed, mode, cmp.Or(env.StallTimeout, time.Minute))
}

// unlockRepository closes a repository that is open for writing. A failure does not change the
// outcome of the command, but it can delay the next one.
func unlockRepository(env *cli.Env, repo *backup.Repository) {
	if err := repo.Close(); err != nil {
		env.Logf("warning: cannot release the lock on the backup location: %v", err)
	}
}
