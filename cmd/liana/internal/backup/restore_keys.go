package backup

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/auth"
)

const restoreKeyRemedy = "pass --key-file with an admin key that the backups or the node's auth.initial_keys_file " +
	"have, or start the node with auth.admin_key_file and pass that file"

// keysToRestore returns the encoded API keys for a restore of a cluster. It fails if they are sure to lock this
// command out.
func keysToRestore(ctx context.Context, env *cli.Env, repo *backup.Repository, cluster string) ([]byte, error) {
	keys, required, err := lastKeys(ctx, env, repo, cluster)
	if err != nil {
		return nil, err
	}

	// The first key also locks out a backup service that has none, so the location may never have learned of it.
	if !required {
		env.Logf("the backups have no API keys, so the new cluster accepts any caller unless its settings have a " +
			"key; if you had created keys, create them again with `liana key create`")
	}

	// A cluster without keys would be open, so it gets one whose secret nobody has.
	if required && len(keys.Keys) == 0 {
		key, _ := auth.GenerateKey(auth.Key{Name: "placeholder", Role: auth.Admin, Created: time.Now().Unix()})
		keys.Keys = []auth.Key{key}
		env.Logf("warning: no API key can be restored, so the new cluster accepts only those in its settings; " +
			"check them with `liana key list`, and create the others again")
	}

	secret, err := env.Conn.Key()
	if err != nil {
		return nil, err
	}
	id := auth.KeyID(secret)

	switch own, found := keys.Find(id); {
	case required && secret == "":
		return nil, cli.Usagef("the restored cluster will require an API key, but this command has none, "+
			"so nothing was changed; %s", restoreKeyRemedy)
	case slices.Contains(keys.Revoked, id):
		return nil, cli.Usagef("the API key %s was revoked in a cluster that was backed up, "+
			"so nothing was changed; %s", id, restoreKeyRemedy)
	case found && own.Role != auth.Admin:
		return nil, cli.Usagef("the API key %s has the role %v, so nothing was changed; %s",
			id, own.Role, restoreKeyRemedy)
	}
	return keys.Encode()
}

// lastKeys returns the keys of a cluster and of its successors, and the revocations of all clusters in repo. If the
// cluster or a successor has lost its file, any key may have been revoked, so lastKeys returns none. required is
// false only if those clusters are known to have had no keys.
func lastKeys(
	ctx context.Context, env *cli.Env, repo *backup.Repository, cluster string,
) (keys auth.KeySet, required bool, _ error) {
	succession, err := repo.Succession(ctx)
	if err != nil {
		return keys, false, err
	}
	lineage := append([]string{cluster}, succession.Successors(cluster)...)

	others, err := repo.ClustersWithKeys(ctx)
	if err != nil {
		return keys, false, err
	}
	others = slices.DeleteFunc(others, func(id string) bool { return slices.Contains(lineage, id) })

	lost := false
	for _, id := range slices.Concat(lineage, others) {
		inLineage := slices.Contains(lineage, id)
		saved, err := archiver.LoadKeys(ctx, repo, id)

		switch {
		case backup.IsDamage(err):
			env.Logf("warning: %v", err)
			lost = lost || inLineage
		case err != nil:
			return keys, false, err
		case !inLineage:
			saved.Keys = nil
		case id != cluster:
			saved.Keys = withoutNewGrants(env, saved.Keys, keys)
		}

		if inLineage && !saved.IsEmpty() {
			required = true
		}
		keys = keys.Merge(saved)
	}

	if lost {
		keys.Keys = nil
	}
	return keys, required || lost, nil
}

// withoutNewGrants removes the keys of a successor that are limited to edge types, unless they are known. The
// successor's schema has a history of its own, so their grants could refer to other types in the restored schema.
func withoutNewGrants(env *cli.Env, keys []auth.Key, known auth.KeySet) []auth.Key {
	return slices.DeleteFunc(keys, func(k auth.Key) bool {
		if _, found := known.Find(k.ID); found || len(k.Grants) == 0 {
			return false
		}

		env.Logf("warning: create the API key %s (%s) again, because it is limited to edge types of a later cluster",
			k.Name, k.ID)
		return true
	})
}
