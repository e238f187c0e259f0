// Command manifests validates the Kubernetes, Compose and Docker files in docs/deploy with the
// parsers of those projects. It is a separate module, so that Liana does not depend on them.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	"sigs.k8s.io/yaml"
)

func main() {
	dir := os.Args[1]
	err := errors.Join(
		checked(filepath.Join(dir, "kubernetes", "liana.yaml"), kubernetes),
		checked(filepath.Join(dir, "compose.yaml"), compose),
		checked(filepath.Join(dir, "Dockerfile"), dockerfile),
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

// kubernetes rejects objects with unknown or duplicate fields.
func kubernetes(_ string, text []byte) error {
	for i, part := range bytes.Split(text, []byte("\n---\n")) {
		var head struct {
			APIVersion string `json:"apiVersion"`
			Kind       string `json:"kind"`
		}
		if err := yaml.Unmarshal(part, &head); err != nil {
			return fmt.Errorf("object %d: %w", i+1, err)
		}
		kinds := map[string]any{
			"v1 ConfigMap": &corev1.ConfigMap{}, "v1 Service": &corev1.Service{}, "apps/v1 StatefulSet": &appsv1.StatefulSet{},
			"policy/v1 PodDisruptionBudget": &policyv1.PodDisruptionBudget{}, "networking.k8s.io/v1 NetworkPolicy": &networkingv1.NetworkPolicy{},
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

func dockerfile(_ string, text []byte) error {
	tree, err := parser.Parse(bytes.NewReader(text))
	if err != nil {
		return err
	}
	_, _, err = instructions.Parse(tree.AST, nil)
	return err
}
