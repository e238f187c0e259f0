// Package auth implements API keys, roles and TLS certificate loading. It is independent of any
// protocol.
//
// A listener extracts the secret from a request and passes it to [Authenticator.Authenticate],
// which returns a [Caller]. The listener checks the caller again for each stream message or Redis
// command, so revoking a key also affects open connections.
//
// The catalog, which is the cluster's replicated metadata store, holds all keys, hashed, as one
// JSON document, because they are few and rarely change. Each node passes new versions to
// [Authenticator.UpdateKeys]. A node that cannot reach the catalog keeps using the keys that it
// has, including any that were revoked since.
package auth
