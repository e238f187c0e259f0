// Command manifests validates the Helm chart in deploy and the Compose file with the parsers of
// those projects. It is a separate module, so that Liana does not depend on them.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	"sigs.k8s.io/yaml"
)

func main() {
	dir := os.Args[1]
	err := errors.Join(
		chart(filepath.Join(dir, "helm")),
		checked(filepath.Join(dir, "..", "compose.yaml"), compose),
	)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func checked(file string, check func(file string, text []byte) error) error {
	text, err := os.ReadFile(file)
	if err == nil {
		err = check(file, text)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	fmt.Println(file, "is well formed")
	return nil
}

// chart lints and renders the chart in dir with each values file in its ci directory.
func chart(dir string) error {
	files, err := filepath.Glob(filepath.Join(dir, "ci", "*.yaml"))
	if err != nil || len(files) == 0 {
		return errors.Join(err, fmt.Errorf("%s/ci has no values files", dir))
	}

	for _, file := range files {
		err = errors.Join(err, checked(file, func(string, []byte) error {
			if _, err := helm("lint", "--strict", dir, "--values", file); err != nil {
				return err
			}

			objects, err := helm("template", "liana", dir, "--values", file, "--set", "recover.pod=liana-storage-0")
			if err != nil {
				return err
			}
			return kubernetes(objects)
		}))
	}

	return err
}

// helm runs a command for the oldest Kubernetes version that the chart supports.
func helm(args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("helm", append(args, "--kube-version", "1.30.0")...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("helm %s: %w\n%s%s", args[0], err, out, &stderr)
	}
	return out, nil
}

// kubernetes rejects objects with unknown or duplicate fields.
func kubernetes(text []byte) error {
	for i, part := range bytes.Split(text, []byte("\n---\n")) {
		var head struct {
			APIVersion string `json:"apiVersion"`
			Kind       string `json:"kind"`
		}
		if err := yaml.Unmarshal(part, &head); err != nil {
			return fmt.Errorf("object %d: %w", i+1, err)
		}

		kinds := map[string]any{
			"v1 ConfigMap":                            &corev1.ConfigMap{},
			"v1 Pod":                                  &corev1.Pod{},
			"batch/v1 Job":                            &batchv1.Job{},
			"v1 Service":                              &corev1.Service{},
			"apps/v1 StatefulSet":                     &appsv1.StatefulSet{},
			"policy/v1 PodDisruptionBudget":           &policyv1.PodDisruptionBudget{},
			"networking.k8s.io/v1 NetworkPolicy":      &networkingv1.NetworkPolicy{},
			"apps/v1 Deployment":                      &appsv1.Deployment{},
			"monitoring.coreos.com/v1 ServiceMonitor": &monitoringv1.ServiceMonitor{},
		}

		name := head.APIVersion + " " + head.Kind
		object := kinds[name]
		if object == nil {
			return fmt.Errorf("object %d: unsupported kind %q", i+1, name)
		}

		if err := yaml.UnmarshalStrict(part, object); err != nil {
			return fmt.Errorf("object %d, %s: %w", i+1, name, err)
		}
	}

	return nil
}

func compose(file string, text []byte) error {
	details := types.ConfigDetails{
		WorkingDir:  filepath.Dir(file),
		ConfigFiles: []types.ConfigFile{{Filename: file, Content: text}},
	}
	_, err := loader.LoadWithContext(context.Background(), details)
	return err
}
