package admin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// NewKeyCommand returns the command "liana key".
func NewKeyCommand(env *cli.Env) *cobra.Command {
	list := &cobra.Command{
		Use:     "list",
		Short:   "List the API keys, without their secrets",
		Example: "  liana key list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cmdutil.PrintCall(cmd.Context(), env, env.Auth().ListKeys, new(lianav1.ListKeysRequest), printKeys)
		},
	}

	revoke := &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke an API key",
		Long: `Revoke an API key on all nodes, including on connections that are already open.
ID is a key ID from "liana key list", or the key itself.

If the key is in the nodes' auth.initial_keys_file, remove it there too. Nodes that have lost their
disks know only that file.`,
		Example: "  liana key revoke k7f3zq2m",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id := cmp.Or(auth.KeyID(args[0]), args[0])
			resp, err := env.Auth().RevokeKey(cmd.Context(), &lianav1.RevokeKeyRequest{Id: id})
			if err != nil {
				return err
			}
			return env.Out.Messagef(resp, "key %s revoked\n", id)
		},
	}

	return cmdutil.NewGroup("key", "Create, list and revoke API keys", newKeyCreateCommand(env), list, revoke)
}

func newKeyCreateCommand(env *cli.Env) *cobra.Command {
	req := &lianav1.CreateKeyRequest{}
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create an API key",
		Long: `Create an API key and print it to standard output. Save it: Liana stores only a hash and
cannot show the key again. NAME identifies the user or service that will use it.

The first key must have the admin role. Once it exists, every request requires a key.

The key is printed before the cluster activates it, so a lost response cannot lock you
out. If the command fails after printing, keep the output and follow its instructions.`,
		Example: `  liana key create ops --role admin > new.key && mv new.key admin.key
  liana key create feed --role read
  liana key create backups --role backup > backup.key
  liana key create likes --role write --edge-type like --requests-per-second 500`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Name = args[0]
			return createKey(cmd.Context(), env, req)
		},
	}
	cmd.Flags().StringVar(&req.Role, "role", "read",
		"role of the key: metrics (no data), read, write or backup (both include read), or admin (includes all)")
	cmd.Flags().StringSliceVar(&req.EdgeTypes, "edge-type", nil, "restrict the key to these edge types")
	cmd.Flags().Uint32Var(&req.Rate, "requests-per-second", 0,
		"maximum requests per second that each node accepts with this key (default: unlimited)")
	return cmd
}

// keyOutcomeUnknown is the message for a CreateKey call that failed but may still have created the
// key. Its format argument is the key ID.
const keyOutcomeUnknown = `key %s may be active. Keep the printed key; do not overwrite its file. To check, run:
  liana key list --key-file FILE
with an admin key in FILE (the printed key, if it is the first). If the id is listed, the key
works. Otherwise create another key, in a different file.
`

// createKey generates a secret, prints it, and only then registers its hash with the cluster.
func createKey(ctx context.Context, env *cli.Env, req *lianav1.CreateKeyRequest) error {
	if _, err := auth.ParseRole(req.Role); err != nil {
		return cli.Usagef("--role: want metrics, read, write, backup or admin, got %q", req.Role)
	}

	// Call ListKeys first, so that no secret is printed if the server is down or the caller is not an admin.
	if _, err := env.Auth().ListKeys(ctx, new(lianav1.ListKeysRequest)); err != nil {
		return err
	}

	key, secret := auth.GenerateKey(auth.Key{})
	req.Id = key.ID
	req.SecretSha256 = key.Hash

	out := &lianav1.CreateKeyResponse{
		Secret: secret,
		Key: &lianav1.ApiKey{
			Id:        key.ID,
			Name:      req.Name,
			Role:      req.Role,
			EdgeTypes: req.EdgeTypes,
			Rate:      req.Rate,
			Created:   time.Now().UnixMicro(),
		},
	}
	if err := env.Out.Messagef(out, "%s\n", secret); err != nil {
		return fmt.Errorf("no key was created, because it could not be printed: %w", err)
	}

	_, err := env.Auth().CreateKey(ctx, req)
	switch status.Code(err) {
	case codes.OK:
		fmt.Fprintf(env.Stderr, "created key %s for %s with role %s; it will not be shown again\n",
			key.ID, req.Name, req.Role)
	case codes.InvalidArgument, codes.Unauthenticated, codes.PermissionDenied:
		fmt.Fprintf(env.Stderr, "key %s was not created; discard the printed key\n", key.ID)
	default:
		fmt.Fprintf(env.Stderr, keyOutcomeUnknown, key.ID)
	}
	return err
}

func printKeys(w io.Writer, resp *lianav1.ListKeysResponse) {
	fmt.Fprintln(w, "ID\tNAME\tROLE\tEDGE TYPES\tRATE\tCREATED")
	for _, k := range resp.GetKeys() {
		types := "all"
		rate := "unlimited"
		if len(k.GetEdgeTypes()) > 0 {
			types = strings.Join(k.GetEdgeTypes(), ",")
		}
		if k.GetRate() > 0 {
			rate = strconv.Itoa(int(k.GetRate())) + "/s"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n",
			k.GetId(), k.GetName(), k.GetRole(), types, rate, cli.FormatTime(k.GetCreated()))
	}
}
