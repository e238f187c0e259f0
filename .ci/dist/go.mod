module github.com/lianadb/liana/ci/dist

go 1.27.0

require (
	github.com/CycloneDX/cyclonedx-go v0.12.0
	golang.org/x/mod v0.44.0
)
