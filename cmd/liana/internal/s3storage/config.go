package s3storage

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// globalRegion lets the SDK reach STS if no region is configured.
const globalRegion = "aws-global"

// awsConfig holds the settings from the environment and from the files in ~/.aws.
type awsConfig struct{ aws.Config }

func loadConfig(ctx context.Context) (awsConfig, error) {
	// The SDK would ignore half of a key pair and continue with another identity.
	if (os.Getenv("AWS_ACCESS_KEY_ID") == "") != (os.Getenv("AWS_SECRET_ACCESS_KEY") == "") {
		return awsConfig{}, errors.New("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together")
	}
	c, err := config.LoadDefaultConfig(ctx, config.WithDefaultRegion(globalRegion),
		// Credentials must not expire between the signing of a request and its arrival.
		config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = time.Minute }))
	if err != nil {
		return awsConfig{}, fmt.Errorf("cannot load the AWS configuration: %w", err)
	}
	return awsConfig{c}, nil
}

// region returns "" if no region is configured. minio-go then requests it from the server.
func (c awsConfig) region() string {
	if c.Region == globalRegion {
		return ""
	}
	return c.Region
}

// rootCAs returns the certificates in AWS_CA_BUNDLE or ca_bundle, or nil if neither is set.
func (c awsConfig) rootCAs() *x509.CertPool {
	if client, ok := c.HTTPClient.(*awshttp.BuildableClient); ok && client.GetTransport().TLSClientConfig != nil {
		return client.GetTransport().TLSClientConfig.RootCAs
	}
	return nil
}

// endpoint returns the configured S3 server, or Amazon S3. The environment takes precedence over the
// profile. Within each, a setting for S3 takes precedence over one for all services.
func (c awsConfig) endpoint(ctx context.Context) (*url.URL, error) {
	var text string
	for _, source := range c.ConfigSources {
		switch source := source.(type) {
		case config.EnvConfig:
			s3, _, _ := source.GetServiceBaseEndpoint(ctx, "S3") // It cannot fail.
			text = cmp.Or(text, s3, source.BaseEndpoint)
		case config.SharedConfig:
			s3, _, _ := source.GetServiceBaseEndpoint(ctx, "S3")
			text = cmp.Or(text, s3, source.BaseEndpoint)
		}
	}
	if ignore, _, _ := config.GetIgnoreConfiguredEndpoints(ctx, c.ConfigSources); ignore || text == "" {
		return c.amazonEndpoint(ctx)
	}
	return parseEndpoint("AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL or the profile's endpoint_url", text)
}

// amazonEndpoint returns the endpoint of Amazon S3 that the region and the settings for FIPS and IPv6 select.
func (c awsConfig) amazonEndpoint(ctx context.Context) (*url.URL, error) {
	if !c.usesFIPS(ctx) {
		return &url.URL{Scheme: "https", Host: globalHost}, nil
	}
	if c.region() == "" {
		return nil, errors.New("AWS_USE_FIPS_ENDPOINT or the profile's use_fips_endpoint requires AWS_REGION")
	}

	service := "s3-fips."
	if c.usesDualStack(ctx) {
		service += "dualstack."
	}
	return &url.URL{Scheme: "https", Host: service + c.region() + ".amazonaws.com"}, nil
}

func (c awsConfig) usesFIPS(ctx context.Context) bool {
	type setting interface {
		GetUseFIPSEndpoint(context.Context) (aws.FIPSEndpointState, bool, error)
	}
	for _, source := range c.ConfigSources {
		if source, ok := source.(setting); ok {
			if state, found, _ := source.GetUseFIPSEndpoint(ctx); found {
				return state == aws.FIPSEndpointStateEnabled
			}
		}
	}
	return false
}

func (c awsConfig) usesDualStack(ctx context.Context) bool {
	type setting interface {
		GetUseDualStackEndpoint(context.Context) (aws.DualStackEndpointState, bool, error)
	}
	for _, source := range c.ConfigSources {
		if source, ok := source.(setting); ok {
			if state, found, _ := source.GetUseDualStackEndpoint(ctx); found {
				return state == aws.DualStackEndpointStateEnabled
			}
		}
	}
	return false
}

// credentialProvider makes the SDK's credentials available to minio-go.
type credentialProvider struct {
	source  aws.CredentialsProvider
	timeout time.Duration
}

func (p credentialProvider) retrieve(ctx context.Context) (credentials.Value, error) {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	v, err := p.source.Retrieve(ctx)
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok {
		// The SDK's error can quote the output of the process, which may contain a secret.
		err = errors.New("the profile's credential_process failed or printed invalid credentials")
	}
	if err != nil {
		return credentials.Value{}, fmt.Errorf("cannot get AWS credentials "+
			"(set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, set AWS_PROFILE, or attach a role): %w", err)
	}
	return credentials.Value{
		AccessKeyID:     v.AccessKeyID,
		SecretAccessKey: v.SecretAccessKey,
		SessionToken:    v.SessionToken,
		SignerType:      credentials.SignatureV4,
	}, nil
}

func (p credentialProvider) Retrieve() (credentials.Value, error) {
	return p.retrieve(context.Background())
}

func (p credentialProvider) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return p.Retrieve()
}

// IsExpired disables the cache in minio-go, because the SDK caches and renews the credentials.
func (credentialProvider) IsExpired() bool { return true }
