package main

import (
	"archive/zip"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
)

type object = map[string]any

// route handles a request. It returns the status, and a body that is sent as JSON unless it is a string.
type route func(req *http.Request) (int, any)

// newAPI returns a handler that runs one route at a time.
func newAPI(routes map[string]route) http.Handler {
	var mu sync.Mutex
	mux := http.NewServeMux()
	for pattern, handle := range routes {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, req *http.Request) {
			mu.Lock()
			status, body := handle(req)
			mu.Unlock()

			w.WriteHeader(status)
			if text, ok := body.(string); ok {
				fmt.Fprint(w, text)
			} else {
				_ = json.NewEncoder(w).Encode(body)
			}
		})
	}
	return mux
}

// central imitates the Publisher API of Maven Central, and copies published deployments to a repository.
type central struct {
	staging, repository, keyring string
	deployments                  map[string]*deployment
}

type deployment struct {
	State  string `json:"deploymentState"`
	Errors string `json:"errors"`
}

func newCentral(t *testing.T, repository, keyring string) http.Handler {
	c := &central{t.TempDir(), repository, keyring, map[string]*deployment{}}
	return newAPI(map[string]route{
		"GET /api/v1/publisher/published":          c.published,
		"POST /api/v1/publisher/upload":            c.upload,
		"POST /api/v1/publisher/status":            c.status,
		"POST /api/v1/publisher/deployment/{id}":   c.publish,
		"DELETE /api/v1/publisher/deployment/{id}": c.drop,
	})
}

func (c *central) published(req *http.Request) (int, any) {
	group := strings.ReplaceAll(req.FormValue("namespace"), ".", "/")
	_, err := os.Stat(filepath.Join(c.repository, group, req.FormValue("name"), req.FormValue("version")))
	return http.StatusOK, object{"published": err == nil}
}

func (c *central) upload(req *http.Request) (int, any) {
	file, header, err := req.FormFile("bundle")
	if err != nil || req.FormValue("publishingType") != "USER_MANAGED" {
		return http.StatusBadRequest, "want a bundle that is not published automatically"
	}
	bundle, err := zip.NewReader(file, header.Size)
	if err != nil {
		return http.StatusBadRequest, err.Error()
	}

	id := strconv.Itoa(len(c.deployments))
	c.deployments[id] = &deployment{State: "VALIDATED"}
	if err := c.validate(bundle, filepath.Join(c.staging, id)); err != nil {
		c.deployments[id] = &deployment{State: "FAILED", Errors: err.Error()}
	}
	return http.StatusCreated, id
}

// validate unpacks a bundle into dir, and checks Sonatype's documented requirements.
func (c *central) validate(bundle *zip.Reader, dir string) error {
	if err := os.CopyFS(dir, bundle); err != nil {
		return err
	}

	for _, file := range bundle.File {
		prefix, isPOM := strings.CutSuffix(filepath.Join(dir, file.Name), ".pom")
		if !isPOM {
			continue
		}
		suffixes, err := validatePOM(prefix + ".pom")
		if err != nil {
			return err
		}

		const verify = `gpg --verify "$0.asc" "$0"; md5sum -c <<<"$(<"$0.md5") $0"; sha1sum -c <<<"$(<"$0.sha1") $0"`
		for _, suffix := range suffixes {
			_, err := output(dir, []string{"GNUPGHOME=" + c.keyring}, "bash", "-ec", verify, prefix+suffix)
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// validatePOM returns the suffixes of the files that the component must have.
func validatePOM(file string) ([]string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var pom struct {
		Parent      string `xml:"parent>artifactId"`
		Name        string `xml:"name"`
		Description string `xml:"description"`
		URL         string `xml:"url"`
		License     string `xml:"licenses>license>name"`
		Developer   string `xml:"developers>developer>name"`
		SCM         string `xml:"scm>url"`
	}
	if err := xml.Unmarshal(text, &pom); err != nil {
		return nil, err
	}

	if pom.Name == "" || pom.Description == "" {
		return nil, fmt.Errorf("%s lacks a name or a description", file)
	}
	if pom.Parent != "" { // It inherits the other entries.
		return []string{".pom", ".jar", "-sources.jar", "-javadoc.jar"}, nil
	}
	if pom.URL == "" || pom.License == "" || pom.Developer == "" || pom.SCM == "" {
		return nil, fmt.Errorf("%s lacks an entry: %+v", file, pom)
	}
	return []string{".pom"}, nil
}

func (c *central) status(req *http.Request) (int, any) {
	if d := c.deployments[req.FormValue("id")]; d != nil {
		return http.StatusOK, *d
	}
	return http.StatusNotFound, ""
}

func (c *central) publish(req *http.Request) (int, any) {
	id := req.PathValue("id")
	if d := c.deployments[id]; d == nil || d.State != "VALIDATED" {
		return http.StatusBadRequest, "the deployment is not validated"
	}

	// Like Maven Central, CopyFS replaces no file.
	if err := os.CopyFS(c.repository, os.DirFS(filepath.Join(c.staging, id))); err != nil {
		return http.StatusBadRequest, err.Error()
	}
	c.deployments[id].State = "PUBLISHED"
	return http.StatusNoContent, ""
}

func (c *central) drop(req *http.Request) (int, any) {
	c.deployments[req.PathValue("id")] = nil
	return http.StatusNoContent, ""
}

// gitHub imitates the calls of "gh release" for a single release, which is immutable once it is published.
type gitHub struct {
	release object // nil until it is created
	assets  map[string]string
}

func newGitHub() http.Handler {
	const releases = "/repos/lianadb/liana/releases"
	g := &gitHub{assets: map[string]string{}}
	return newAPI(map[string]route{
		"POST " + releases:                g.create,
		"GET " + releases + "/tags/{tag}": g.getPublished,
		"POST /graphql":                   g.findDraft,
		"GET " + releases + "/1":          g.get,
		"PATCH " + releases + "/1":        g.edit,
		"POST /assets":                    g.upload,
		"GET /assets/{name}":              g.download,
		"DELETE /assets/{name}":           g.deleteAsset,
	})
}

func (g *gitHub) isDraft() bool { return g.release["draft"] == true }

func (g *gitHub) create(req *http.Request) (int, any) {
	if g.release != nil {
		return http.StatusUnprocessableEntity, "the release exists"
	}
	g.release = object{"id": 1, "upload_url": "https://" + req.Host + "/assets"}
	return g.edit(req)
}

func (g *gitHub) edit(req *http.Request) (int, any) {
	if err := json.NewDecoder(req.Body).Decode(&g.release); err != nil {
		return http.StatusBadRequest, err.Error()
	}
	return g.get(req)
}

func (g *gitHub) get(req *http.Request) (int, any) {
	var assets []object
	for name := range g.assets {
		assets = append(assets, object{"name": name, "url": "https://" + req.Host + "/assets/" + name})
	}
	release := maps.Clone(g.release)
	release["assets"] = assets
	return http.StatusOK, release
}

func (g *gitHub) getPublished(req *http.Request) (int, any) {
	if g.release["tag_name"] != req.PathValue("tag") || g.isDraft() {
		return http.StatusNotFound, ""
	}
	return g.get(req)
}

func (g *gitHub) findDraft(*http.Request) (int, any) {
	var release object
	if g.release != nil {
		release = object{"databaseId": 1, "isDraft": g.isDraft()}
	}
	return http.StatusOK, object{"data": object{"repository": object{"release": release}}}
}

func (g *gitHub) upload(req *http.Request) (int, any) {
	name := req.URL.Query().Get("name")
	data, err := io.ReadAll(req.Body)
	if err != nil || g.assets[name] != "" || !g.isDraft() {
		return http.StatusUnprocessableEntity, ""
	}
	g.assets[name] = string(data)
	return http.StatusCreated, object{"name": name}
}

func (g *gitHub) download(req *http.Request) (int, any) {
	if g.isDraft() {
		return http.StatusNotFound, ""
	}
	return http.StatusOK, g.assets[req.PathValue("name")]
}

func (g *gitHub) deleteAsset(req *http.Request) (int, any) {
	if !g.isDraft() {
		return http.StatusUnprocessableEntity, ""
	}
	delete(g.assets, req.PathValue("name"))
	return http.StatusNoContent, ""
}
