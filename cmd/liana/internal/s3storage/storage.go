// Package s3storage stores backups in Amazon S3 or a compatible service.
//
// The objects under a prefix have the same names and content as the files of a backup directory.
// Each object is uploaded with a single PUT request, which is atomic. An interrupted backup
// therefore leaves neither partial objects nor incomplete multipart uploads.
//
// The service must provide read-after-write consistency for objects and listings.
package s3storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
)

// maxReadAttempts limits the downloads of one object. The client library retries failed requests,
// but not a response that ends early.
const maxReadAttempts = 3

// errArchived is not damage in the sense of backup.IsDamage. The object can still be retrieved, so a prune must not
// delete it, and a restore must not settle for older data.
var errArchived = errors.New("the store has archived this object; remove the bucket's rule that archives current " +
	"objects, and then retrieve the objects and make their class STANDARD, or back up to an empty location")

// storage implements backup.Storage.
type storage struct {
	location  Location
	client    *minio.Client
	transport *http.Transport
	creds     *credentials.Credentials
	timeout   time.Duration
	lock      *lock // nil in the modes backup.ReadOnly and backup.Append
	appending bool  // the mode is backup.Append
}

// Open opens the repository at a location. The bucket must exist. The timeout applies to each
// request, including its retries, and is capped at five minutes.
//
// Writers exclude each other, so Open fails if another one is active. Readers take no lock, so that
// they need no permission to write.
func Open(ctx context.Context, location Location, mode backup.Mode, timeout time.Duration) (*backup.Repository, error) {
	s, err := connect(ctx, location, timeout)
	if err != nil {
		return nil, err
	}
	s.appending = mode == backup.Append
	err = backup.CheckContents(ctx, s, location.String(), mode)
	if err == nil && mode != backup.ReadOnly && !s.appending {
		s.lock, err = acquireLock(ctx, s, lockLease)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return backup.NewRepository(s, location.String())
}

func connect(ctx context.Context, location Location, timeout time.Duration) (*storage, error) {
	s := &storage{location: location, timeout: min(timeout, lockLease/2)}
	config, err := loadConfig(ctx)
	if err == nil && location.endpoint == nil {
		s.location.endpoint, err = config.endpoint(ctx)
	}
	if err != nil {
		return nil, err
	}

	provider := credentialProvider{source: config.Credentials, timeout: s.timeout}
	if _, err := provider.retrieve(ctx); err != nil {
		return nil, err
	}
	s.creds = credentials.New(provider)

	secure := s.location.endpoint.Scheme == "https"
	if s.transport, err = minio.DefaultTransport(secure); err != nil {
		return nil, err
	}
	if roots := config.rootCAs(); secure && roots != nil {
		s.transport.TLSClientConfig.RootCAs = roots
	}

	s.client, err = newClient(s.location, config.usesDualStack(ctx),
		minio.Options{Creds: s.creds, Secure: secure, Transport: s.transport, Region: config.region()})
	return s, err
}

func (s *storage) Close() error {
	defer s.transport.CloseIdleConnections()
	if s.lock == nil {
		return nil
	}
	return s.lock.release()
}

// Sync only verifies the lock, because S3 makes each change durable before it responds.
func (s *storage) Sync() error { return s.checkLock() }

func (s *storage) checkLock() error {
	if s.appending {
		return nil
	}
	return s.lock.check()
}

func (s *storage) Read(ctx context.Context, name string, maxBytes int64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()

	for attempt := 1; ; attempt++ {
		body, info, _, err := minio.Core{Client: s.client}.GetObject(ctx, s.location.bucket, s.location.prefix+name,
			minio.GetObjectOptions{})
		if err != nil {
			return nil, s.wrapError(ctx, "read", name, err)
		}
		if info.Size < 0 || info.Size > maxBytes {
			body.Close()
			return nil, kv.Corruptionf("%s%s has %d bytes, expected at most %d", s.location, name, info.Size, maxBytes)
		}

		content := make([]byte, info.Size)
		_, err = io.ReadFull(body, content)
		body.Close()
		if err == nil {
			return content, nil
		}
		if attempt == maxReadAttempts {
			return nil, s.wrapError(ctx, "read", name, err)
		}
	}
}

func (s *storage) Write(ctx context.Context, name string, content []byte) error {
	if err := s.checkLock(); err != nil {
		return err
	}
	return s.putObject(ctx, name, content)
}

func (s *storage) putObject(ctx context.Context, name string, content []byte) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()

	// Without TLS, minio-go would sign the content in chunks, which Aliyun OSS rejects. The signature still
	// covers Content-MD5.
	options := minio.PutObjectOptions{DisableMultipart: true, SendContentMd5: true, DisableContentSha256: true}
	_, err := s.client.PutObject(ctx, s.location.bucket, s.location.prefix+name, bytes.NewReader(content),
		int64(len(content)), options)
	return s.wrapError(ctx, "write", name, err)
}

func (s *storage) Remove(ctx context.Context, name string) error {
	if err := s.lock.check(); err != nil {
		return err
	}
	return s.removeObject(ctx, name)
}

func (s *storage) removeObject(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	err := s.client.RemoveObject(ctx, s.location.bucket, s.location.prefix+name, minio.RemoveObjectOptions{})
	return s.wrapError(ctx, "delete", name, err)
}

func (s *storage) List(
	ctx context.Context, dir string, recursive bool, visit func(name string, info backup.FileInfo) error,
) error {
	if dir != "" {
		dir += "/"
	}
	return s.listObjects(ctx, dir, recursive, func(name string, info minio.ObjectInfo) error {
		if name == "" || strings.HasSuffix(name, "/") {
			return nil
		}
		return visit(name, backup.FileInfo{Size: info.Size, Class: info.StorageClass})
	})
}

// listObjects visits the objects whose names start with prefix. The timeout applies to the wait for
// each object, because a listing can consist of many requests.
func (s *storage) listObjects(
	ctx context.Context, prefix string, recursive bool, visit func(name string, info minio.ObjectInfo) error,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(s.timeout, func() { cancel(context.DeadlineExceeded) })
	defer timer.Stop()

	options := minio.ListObjectsOptions{Prefix: s.location.prefix + prefix, Recursive: recursive}
	for info := range s.client.ListObjectsIter(ctx, s.location.bucket, options) {
		if info.Err != nil {
			return s.wrapError(ctx, "list", prefix, info.Err)
		}

		timer.Stop()
		if err := visit(strings.TrimPrefix(info.Key, s.location.prefix), info); err != nil {
			return err
		}
		timer.Reset(s.timeout)
	}

	// The iterator can end without an error if ctx is canceled.
	return s.wrapError(ctx, "list", prefix, ctx.Err())
}

// wrapError describes a failed request. It returns nil if err is nil.
func (s *storage) wrapError(ctx context.Context, operation, name string, err error) error {
	if err == nil {
		return nil
	}
	code := minio.ToErrorResponse(err).Code
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, context.DeadlineExceeded):
		err = fmt.Errorf("no response from %s within %v", s.location.endpoint, s.timeout)
	case cause != nil:
		err = cause
	case code == "NoSuchKey":
		err = fs.ErrNotExist
	case code == "InvalidObjectState":
		err = errArchived
	case code != "":
		err = errors.New(s.redact(fmt.Sprintf("%s: %v", code, err)))
	default:
		err = errors.New(s.redact(err.Error()))
	}
	return fmt.Errorf("%s %s%s: %w", operation, s.location, name, err)
}

// redact removes the credentials from text, because a server or proxy may quote the request.
func (s *storage) redact(text string) string {
	v, _ := s.creds.GetWithContext(nil) // If this fails, the request had no credentials either.
	for _, secret := range []string{v.SecretAccessKey, v.SessionToken} {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "[redacted]")
		}
	}
	return text
}
