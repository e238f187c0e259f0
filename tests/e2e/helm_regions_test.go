package e2e

import (
	"net/http"
	"slices"
	"strings"
	"testing"
)

func TestHelmChartRunsAStandbyRegion(t *testing.T) {
	east := newHelmRelease(t, "minimal.yaml", "--set", "region=east")
	west := newHelmRelease(t, "standby.yaml")
	west.external["liana-storage-0.liana-storage.social.svc.east.example:7403"] =
		east.localAddr("", "liana-storage-0.liana-storage.social.svc.cluster.local", "7403")

	// The standby starts first, and must not create a cluster of its own.
	standby := west.startStorage(0)
	west.awaitWaiting(standby)

	primary := east.startStorage(0)
	east.runInit("pre-install")
	gateway := west.startGateway(0)
	west.awaitProbes(http.StatusOK, standby, gateway)
	gateway.retryCLI("edge", "add", "user:1", "like", "note:7")
	primary.wantOneLike("note:7")

	cluster := primary.awaitHealthy(3, 0)
	var regions []string
	for _, n := range cluster.GetNodes() {
		regions = append(regions, n.GetRegion())
	}
	slices.Sort(regions)
	if cluster.GetPrimaryRegion() != "east" || !slices.Equal(regions, []string{"east", "west", "west"}) {
		t.Errorf("got the primary %q and nodes in %q, want one node in the primary east and two in west",
			cluster.GetPrimaryRegion(), regions)
	}

	peerRule := west.objects["NetworkPolicy/liana"].Spec.Ingress[0]
	if !strings.Contains(string(peerRule), `"peer"`) || !strings.Contains(string(peerRule), "10.1.0.0/16") {
		t.Errorf("the NetworkPolicy does not admit the other region to the peer port: %s", peerRule)
	}
}

func TestHelmChartRejectsInvalidRegions(t *testing.T) {
	for set, want := range map[string]string{
		"region=":                    "join requires region",
		"region=us west":             "region",
		"config.cluster.region=west": "use the value region",
		"join={east.example}":        "join",
		"networkPolicy.peers=null":   "networkPolicy.peers is required",
		"clusterDomain=east.example": "both regions have the same pod names",
	} {
		if _, err := helmTemplate(t, "standby.yaml", "--set", set); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", set, err, want)
		}
	}
}
