// Package containers tests the image, the Compose file and the Helm chart on real Docker and Kubernetes. The tests
// run the code blocks of deploy/README.md.
//
// The test program restarts itself under host.sh, in private namespaces with no route out. It pulls no image and
// leaves nothing on the machine. The tests share that host and its ports, so they must not be parallel.
//
// They need root, cgroup v1 and the programs of ".ci/deps --long", and they run only if LIANA_CONTAINERS is set.
// The parts of "make test-long" whose names start with "containers" set it. To test existing programs instead
// of compiling them, set LIANA_BIN_DIR to the absolute path of their directory.
package containers
