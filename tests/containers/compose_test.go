package containers

import (
	"fmt"
	"testing"
)

const composeUp = "docker compose up --wait"

// startCompose follows the guide, which starts the services and adds one like.
func (s *shell) startCompose() {
	s.t.Helper()
	s.t.Cleanup(func() {
		if s.t.Failed() {
			_, _ = s.try("docker compose logs --tail 50")
		}
		s.run("docker compose down -v")
	})
	s.run(guideBlock(s.t, composeUp))
}

// awaitCache waits until a read that may use the cache counts the given likes of note:7, and Redis is in use.
func (s *shell) awaitCache(likes int) {
	s.t.Helper()
	s.retry(fmt.Sprintf(`[ "$(liana edge count note:7 like --in)" = %d ]`, likes))

	// A node keeps what it has read in its own memory. The gateway therefore reads a new note, which the storage
	// node has put in Redis.
	s.retry(`hits() { curl -fsS localhost:7401/metrics | grep -F 'liana_cache_hits_total{tier="redis"}'; }
		note=note:$(date +%s)
		liana edge add user:1 like $note
		docker compose exec -T storage liana edge count $note like --in
		before=$(hits)
		count=$(liana edge count $note like --in)
		after=$(hits)
		[[ $count = 1 && $after != "$before" ]]`)
}

func TestComposeGuide(t *testing.T) {
	s := newShell(t)
	s.startCompose()
	s.checkPublishedPorts()
	s.awaitCache(1)
	s.run("docker run --rm --network liana_default pause:local wget -q -O /dev/null http://gateway:7401/v1/schema")

	const cli = "docker compose exec -T gateway liana"
	s.checkOperatorCommands(cli)

	// The health checks have no key, and must still pass.
	s.run("umask 077; " + cli + " key create ops --role admin >admin.key")
	s.run("docker compose down; " + composeUp)
	s.wantOutput(countLikes+" --key-file admin.key", "1")
	s.run(cli + " backup verify backups")
	s.retry("liana status --key-file admin.key")
}

func TestComposeSurvivesNewContainers(t *testing.T) {
	s := newShell(t)
	s.startCompose()

	likes := 1
	for _, service := range []string{"redis", "storage", "gateway"} {
		getAddress := "docker inspect -f '{{.NetworkSettings.Networks.liana_default.IPAddress}}' " +
			"$(docker compose ps -q " + service + ")"
		oldAddress := s.run(getAddress)

		// Another container takes the address, because Docker would reuse it.
		s.run("docker rm -f $(docker compose ps -q " + service + ")")
		other := s.run("docker run -d --network liana_default pause:local")
		t.Cleanup(func() { s.run("docker rm -f " + other) })

		s.run(composeUp)
		if s.run(getAddress) == oldAddress {
			t.Fatalf("%s still has the address %s", service, oldAddress)
		}

		likes++
		s.retry(fmt.Sprintf("liana edge add user:%d like note:7", likes))
		s.wantOutput(countLikes, fmt.Sprint(likes))
		s.awaitCache(likes)
		s.retry("liana status")
	}
}

func TestComposeAfterALostVolume(t *testing.T) {
	s := newShell(t)
	s.startCompose()
	s.awaitCache(1)
	s.run("docker compose exec -T gateway liana backup create backups")

	// The gateway and Redis keep running. They must not serve the lost like for the new, empty cluster.
	const loseVolume = "docker compose rm -sf storage; docker volume rm liana_storage"
	s.run(loseVolume)
	s.retry(composeUp) // The gateway exits once, to join the new cluster.
	s.retry("liana edge add user:42 like note:8")
	s.wantOutput("liana edge count note:7 like --in", "0")

	// The comment of the storage service has the commands of a restore.
	s.run(loseVolume)
	s.run("sed -i 's/--peer-addr storage/--await-init &/' compose.yaml")
	s.run("docker compose up -d storage")
	s.retry("docker compose logs storage | grep 'liana empty'")
	s.wantFailure("docker compose exec -T storage "+checkReady, "not ready")

	s.run(s.run(`sed -n 's/^  #   //p' compose.yaml`))
	s.retry(composeUp)
	s.awaitCache(1)
}
