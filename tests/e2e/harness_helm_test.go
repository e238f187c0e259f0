package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/lianadb/liana/server/testenv"
)

// These types hold the fields of Kubernetes objects that the tests interpret. `make deploy-check`
// checks the spelling of all fields.
type (
	kubeObject struct {
		Kind     string
		Metadata kubeMetadata
		Data     map[string]string
		Spec     struct {
			Containers                []containerSpec // of a Pod
			Volumes                   []kubeVolume    // of a Pod
			Replicas, MinReadySeconds int
			ClusterIP, ServiceName    string
			PublishNotReadyAddresses  bool
			Selector                  json.RawMessage
			Ingress                   []json.RawMessage
			Ports                     []kubePort
			Template                  podTemplate
			VolumeClaimTemplates      []struct{ Metadata kubeMetadata }
			Endpoints                 []struct {
				Port, Path, Scheme string
				TLSConfig          struct{ ServerName string }
				Authorization      struct{ Credentials struct{ Name, Key string } }
			}
		}
	}
	kubeMetadata struct {
		Name, GenerateName  string
		Labels, Annotations map[string]string
	}
	kubePort struct {
		Name, TargetPort    string
		Port, ContainerPort int
	}
	podTemplate struct {
		Metadata kubeMetadata
		Spec     struct {
			InitContainers, Containers []containerSpec
			Volumes                    []kubeVolume
		}
	}
	kubeVolume struct {
		EmptyDir              *struct{}
		Name                  string
		ConfigMap             struct{ Name string }
		PersistentVolumeClaim struct{ ClaimName string }
		Secret                struct {
			SecretName string
			Items      []struct{ Key, Path string }
		}
	}
	containerSpec struct {
		Command, Args []string
		Env           []struct {
			Name, Value string
			ValueFrom   struct {
				FieldRef        struct{ FieldPath string }
				ConfigMapKeyRef struct{ Name, Key string }
			}
		}
		EnvFrom                       []struct{ SecretRef struct{ Name string } }
		Ports                         []kubePort
		VolumeMounts                  []struct{ Name, MountPath string }
		LivenessProbe, ReadinessProbe kubeProbe
	}
	kubeProbe struct {
		HTTPGet struct{ Path, Port, Scheme string }
	}
)

// helmTemplate renders the chart as the release "liana" in the namespace "social". values names a
// file in the chart's ci directory. The objects are keyed by kind and name, and hooks also by "@" and their event.
func helmTemplate(t *testing.T, values string, args ...string) (map[string]kubeObject, error) {
	t.Helper()
	return renderChart(t, filepath.Join(deployDir, "helm"), values, args...)
}

// chartWithEmptyNamespace returns a copy of the chart that renders as it does when Helm is connected to an
// API server and finds no claims. TestHelmChartOnAPIServer covers the real lookup.
func chartWithEmptyNamespace(t *testing.T) string {
	t.Helper()
	chart := t.TempDir()
	if err := os.CopyFS(chart, os.DirFS(filepath.Join(deployDir, "helm"))); err != nil {
		t.Fatal(err)
	}

	const helpers = "templates/_helpers.tpl"
	text := strings.ReplaceAll(string(deployFile(t, "helm/"+helpers)),
		`lookup "v1" "PersistentVolumeClaim" .Release.Namespace ""`, `dict "items" list`)
	overwriteFile(t, filepath.Join(chart, helpers), []byte(text))
	return chart
}

func renderChart(t *testing.T, chart, values string, args ...string) (map[string]kubeObject, error) {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.Command(testenv.Program(t, "helm"), append([]string{
		"template", "liana", chart, "--namespace", "social", "--kube-version", "1.30.0", "--values",
		filepath.Join(chart, "ci", values),
	}, args...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, &stderr)
	}
	objects := map[string]kubeObject{}
	for dec := yaml.NewDecoder(bytes.NewReader(out)); ; {
		var fields any
		err := dec.Decode(&fields)
		if errors.Is(err, io.EOF) {
			return objects, nil
		}
		// encoding/json matches field names without regard to case, so the types need no tags.
		var o kubeObject
		text, jsonErr := json.Marshal(fields)
		if err := errors.Join(err, jsonErr, json.Unmarshal(text, &o)); err != nil {
			t.Fatal(err)
		}
		key := o.Kind + "/" + o.Metadata.Name + o.Metadata.GenerateName
		if hook := o.Metadata.Annotations["helm.sh/hook"]; hook != "" {
			key += "@" + hook
		}
		objects[key] = o
	}
}

// helmRelease runs the pods of a rendered chart as local processes.
type helmRelease struct {
	*containerEnv
	values  string // name of the values file
	objects map[string]kubeObject
	secrets map[string]map[string]string
	claims  string            // directory of the persistent volumes
	zones   map[string]string // the zone label of each pod that has one
	client  *http.Client
}

// kubePod is a running lianad pod.
type kubePod struct {
	*container
	*process
	template podTemplate
}

// newHelmRelease renders the first installation of the chart and creates the DNS names of its storage pods.
func newHelmRelease(t *testing.T, values string, args ...string) *helmRelease {
	t.Helper()
	objects, err := renderChart(t, chartWithEmptyNamespace(t), values, args...)
	if err != nil {
		t.Fatal(err)
	}
	r := &helmRelease{
		containerEnv: newContainerEnv(t), values: values, objects: objects, claims: t.TempDir(),
		client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}},
	}
	set := objects["StatefulSet/liana-storage"]
	service := objects["Service/"+set.Spec.ServiceName]
	if service.Spec.ClusterIP != "None" || !service.Spec.PublishNotReadyAddresses ||
		!r.selects(service, set.Spec.Template.Metadata) {
		t.Fatalf("Service %q does not give DNS names to storage pods that are not ready", set.Spec.ServiceName)
	}
	for i := range set.Spec.Replicas {
		pod := fmt.Sprintf("%s-%d", set.Metadata.Name, i)
		host := pod + "." + set.Spec.ServiceName + ".social.svc"
		r.hosts[host+".cluster.local"] = pod
		r.external[host+":7400"] = r.localAddr(pod, "localhost", "7400")
	}
	return r
}

// render returns an object that an operator renders with helm template.
func (r *helmRelease) render(object, set string) kubeObject {
	r.t.Helper()
	objects, err := helmTemplate(r.t, r.values, "--set", set)
	if err != nil {
		r.t.Fatal(err)
	}
	return objects[object]
}

// runJob runs the command of a Job once.
func (r *helmRelease) runJob(job kubeObject) (string, error) {
	r.t.Helper()
	template := job.Spec.Template
	if len(template.Spec.Containers) != 1 || template.Spec.Containers[0].Command[0] != "/bin/liana" {
		r.t.Fatalf("the Job is missing or does not run liana: %+v", job)
	}

	component := template.Metadata.Labels["app.kubernetes.io/component"]
	rule := string(r.objects["NetworkPolicy/liana"].Spec.Ingress[1])
	if !strings.Contains(rule, `"`+component+`"`) {
		r.t.Errorf("the NetworkPolicy does not admit the Job %s: %s", component, rule)
	}

	c, args := r.newContainer(component, template, template.Spec.Containers[0])
	return c.runCLI(args...)
}

// runInit runs the hook of an event, such as pre-install, and then the init Job.
func (r *helmRelease) runInit(event string) {
	r.t.Helper()
	r.objects["ConfigMap/liana-init"] = r.objects["ConfigMap/liana-init@"+event]
	if _, err := r.runJob(r.objects["Job/liana-init"]); err != nil {
		r.t.Fatal(err)
	}
}

// selects reports whether the selector of o matches the labels of target.
func (r *helmRelease) selects(o kubeObject, target kubeMetadata) bool {
	r.t.Helper()
	var selector struct{ MatchLabels map[string]string }
	var into any = &selector
	if o.Kind == "Service" {
		into = &selector.MatchLabels
	}
	if err := json.Unmarshal(o.Spec.Selector, into); err != nil {
		r.t.Fatalf("selector of %s %s: %v", o.Kind, o.Metadata.Name, err)
	}
	for name, value := range selector.MatchLabels {
		if target.Labels[name] != value {
			return false
		}
	}
	return len(selector.MatchLabels) > 0
}

func (r *helmRelease) secret(name string) map[string]string {
	r.t.Helper()
	if r.secrets[name] == nil {
		r.t.Fatalf("Secret %q does not exist", name)
	}
	return r.secrets[name]
}

// newContainer mounts the volumes and sets the environment of a container. It also returns the
// container's arguments, with references to variables expanded.
func (r *helmRelease) newContainer(pod string, template podTemplate, spec containerSpec) (*container, []string) {
	r.t.Helper()
	c := &container{env: r.containerEnv, pod: pod, mounts: map[string]string{}}
	mounted := map[string]string{}
	for _, m := range spec.VolumeMounts {
		c.mounts[m.MountPath] = r.t.TempDir()
		if claim := r.claimName(pod, template, m.Name); claim != "" {
			c.mounts[m.MountPath] = filepath.Join(r.claims, claim)
		}
		mounted[m.Name] = c.mounts[m.MountPath]
	}
	for _, v := range template.Spec.Volumes {
		for name, text := range r.volumeFiles(c, v) {
			overwriteFile(r.t, filepath.Join(mounted[v.Name], name), []byte(text))
		}
	}
	for _, from := range spec.EnvFrom {
		for name, value := range r.secret(from.SecretRef.Name) {
			c.vars = append(c.vars, name+"="+value)
		}
	}
	ip := fmt.Sprintf("10.0.0.%d", len(r.hosts))
	r.hosts["["+ip+"]"] = pod
	fields := map[string]string{
		"metadata.name": pod, "status.podIP": ip, "metadata.labels['topology.kubernetes.io/zone']": r.zones[pod],
	}
	var references []string
	for _, e := range spec.Env {
		ref := e.ValueFrom.ConfigMapKeyRef
		value := e.Value + fields[e.ValueFrom.FieldRef.FieldPath] + r.objects["ConfigMap/"+ref.Name].Data[ref.Key]
		c.vars, references = append(c.vars, e.Name+"="+value), append(references, "$("+e.Name+")", value)
	}
	var args []string
	for _, arg := range spec.Args {
		args = append(args, strings.NewReplacer(references...).Replace(arg))
	}
	return c, args
}

// claimName returns the name of the claim behind a volume of a pod, or "" if the volume is not persistent.
func (r *helmRelease) claimName(pod string, template podTemplate, volume string) string {
	for _, v := range template.Spec.Volumes {
		if v.Name == volume {
			return v.PersistentVolumeClaim.ClaimName
		}
	}

	if volume != r.objects["StatefulSet/liana-storage"].Spec.VolumeClaimTemplates[0].Metadata.Name {
		r.t.Fatalf("%s has no volume %q", pod, volume)
	}
	return volume + "-" + pod
}

func (r *helmRelease) volumeFiles(c *container, v kubeVolume) map[string]string {
	files := map[string]string{}
	switch {
	case v.EmptyDir != nil || v.PersistentVolumeClaim.ClaimName != "":
	case v.ConfigMap.Name != "":
		for name, text := range r.objects["ConfigMap/"+v.ConfigMap.Name].Data {
			files[name] = c.localize(text)
		}
	case len(v.Secret.Items) == 0:
		return r.secret(v.Secret.SecretName)
	}
	for _, item := range v.Secret.Items {
		files[item.Path] = r.secret(v.Secret.SecretName)[item.Key]
	}
	return files
}

func (r *helmRelease) startStorage(i int) *kubePod {
	r.t.Helper()
	return r.startPod(r.objects["StatefulSet/liana-storage"], i)
}

func (r *helmRelease) startGateway(i int) *kubePod {
	r.t.Helper()
	return r.startPod(r.objects["Deployment/liana-gateway"], i)
}

func (r *helmRelease) startPod(owner kubeObject, i int) *kubePod {
	r.t.Helper()
	template := owner.Spec.Template
	spec := template.Spec.Containers[0]
	budget := r.objects["PodDisruptionBudget/"+owner.Metadata.Name]
	if spec.Command[0] != "/bin/lianad" || !r.selects(owner, template.Metadata) ||
		!r.selects(budget, template.Metadata) {
		r.t.Fatalf("%s has the wrong command or labels: %+v", owner.Metadata.Name, template)
	}
	c, args := r.newContainer(fmt.Sprintf("%s-%d", owner.Metadata.Name, i), template, spec)
	return &kubePod{container: c, process: c.startLianad(args), template: template}
}

func (r *helmRelease) deleteVolume(p *kubePod) {
	r.t.Helper()
	if err := os.RemoveAll(p.mounts["/data"]); err != nil {
		r.t.Fatal(err)
	}
}

// routeService sends the traffic of the client Service to a pod.
func (r *helmRelease) routeService(p *kubePod) {
	r.t.Helper()
	service := r.objects["Service/liana"]
	if !r.selects(service, p.template.Metadata) {
		r.t.Fatalf("the Service does not select %s", p.pod)
	}
	for _, port := range service.Spec.Ports {
		r.external[fmt.Sprintf("liana.social.svc:%d", port.Port)] = p.addr(port.TargetPort)
	}
}

// addr returns the local address of a named container port.
func (p *kubePod) addr(port string) string {
	for _, declared := range p.template.Spec.Containers[0].Ports {
		if declared.Name == port {
			return p.env.localAddr(p.pod, "localhost", fmt.Sprint(declared.ContainerPort))
		}
	}
	p.t.Fatalf("%s has no port %q", p.pod, port)
	return ""
}

// awaitStatus repeats a GET request until it has the wanted status, and returns the response body.
// The request uses the name of the Service as its Host header.
func (r *helmRelease) awaitStatus(url, key string, want int) (body []byte) {
	r.t.Helper()
	slowPoll.UntilSuccess(r.t, "the expected HTTP status", func() error {
		req, err := http.NewRequestWithContext(testCtx(r.t), http.MethodGet, url, nil)
		if err != nil {
			return err
		}
		req.Host = "liana.social.svc"
		if key != "" {
			req.Header.Set("Authorization", "Bearer "+key)
		}
		resp, err := r.client.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if body, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode != want {
			err = fmt.Errorf("%s: got status %d, want %d: %s", url, resp.StatusCode, want, body)
		}
		return err
	})
	return body
}

// awaitProbes waits until each pod is live and its readiness probe returns the given status.
func (r *helmRelease) awaitProbes(readiness int, pods ...*kubePod) {
	r.t.Helper()
	for _, p := range pods {
		spec := p.template.Spec.Containers[0]
		url := func(probe kubeProbe) string {
			return strings.ToLower(probe.HTTPGet.Scheme) + "://" + p.addr(probe.HTTPGet.Port) + probe.HTTPGet.Path
		}
		r.awaitStatus(url(spec.LivenessProbe), "", http.StatusOK)
		r.awaitStatus(url(spec.ReadinessProbe), "", readiness)
	}
}
