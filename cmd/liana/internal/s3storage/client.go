package s3storage

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
)

// AddressingStyleEnv is the environment variable that says whether requests have the bucket in their host name
// ("virtual") or in their path ("path"). The AWS SDK for Go has no such setting.
const AddressingStyleEnv = "LIANA_S3_ADDRESSING_STYLE"

// globalHost stands for Amazon S3 in any region. minio-go replaces it with the host of the bucket's region.
const globalHost = "s3.amazonaws.com"

// virtualHostDomains lists the domains of Tencent COS and Aliyun OSS, which refuse a bucket in the path.
var virtualHostDomains = []string{".myqcloud.com", ".tencentcos.cn", ".aliyuncs.com"}

// newClient returns a client that sends its requests to the endpoint of a location. dualStack selects the hosts of
// Amazon S3 that also have IPv6 addresses, unless the endpoint names a host.
func newClient(location Location, dualStack bool, options minio.Options) (*minio.Client, error) {
	host := location.endpoint.Host
	isInDomain := func(domain string) bool { return strings.HasSuffix(location.endpoint.Hostname(), domain) }
	if slices.ContainsFunc(virtualHostDomains, isInDomain) {
		options.BucketLookup = minio.BucketLookupDNS
		host = strings.TrimPrefix(host, location.bucket+".") // Their consoles show the endpoint with the bucket.
	}

	switch style := os.Getenv(AddressingStyleEnv); style {
	case "":
	case "virtual":
		options.BucketLookup = minio.BucketLookupDNS
	case "path":
		options.BucketLookup = minio.BucketLookupPath
	default:
		return nil, fmt.Errorf("%s: want virtual or path, got %q", AddressingStyleEnv, style)
	}

	client, err := minio.New(host, &options)
	if err != nil {
		return nil, err
	}
	if host == globalHost {
		client.SetS3EnableDualstack(dualStack)
		return client, nil
	}

	// minio-go replaces any other host of Amazon S3 too, except the one that it is given for acceleration. It refuses
	// that for a bucket with a dot, which therefore gets the equivalent host of the configured region.
	client.SetS3EnableDualstack(strings.Contains(host, ".dualstack."))
	if !strings.Contains(location.bucket, ".") {
		client.SetS3TransferAccelerate(host)
	}
	return client, nil
}
