package main

import (
	"bytes"
	"debug/buildinfo"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/CycloneDX/cyclonedx-go"
)

// writeSBOM writes the software bill of materials of a platform's programs, in the CycloneDX format. It
// describes both the archive and the image, because the image has no base image. It omits the optional
// serial number, which would make the file differ between builds.
func (r *release) writeSBOM(p platform) error {
	components, err := r.linkedModules(p)
	if err != nil {
		return err
	}
	uPlot, err := r.embeddedUPlot()
	if err != nil {
		return err
	}
	components = append(components, uPlot)

	liana := library("golang", serverModule, r.version.tag())
	liana.Type = cyclonedx.ComponentTypeApplication
	bom := cyclonedx.NewBOM()
	bom.Metadata = &cyclonedx.Metadata{Timestamp: r.time.Format(time.RFC3339), Component: &liana}
	bom.Components = &components

	var text bytes.Buffer
	encoder := cyclonedx.NewBOMEncoder(&text, cyclonedx.BOMFileFormatJSON).SetPretty(true)
	if err := encoder.EncodeVersion(bom, cyclonedx.SpecVersion1_6); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.out, r.name(p)+".cdx.json"), text.Bytes(), 0o644)
}

// linkedModules reads the modules from the programs, because go.mod also lists those of tests.
// It includes the standard library under the name that vulnerability databases use.
func (r *release) linkedModules(p platform) ([]cyclonedx.Component, error) {
	versions := map[string]string{}
	for _, pkg := range programPackages {
		info, err := buildinfo.ReadFile(filepath.Join(r.binDir(p), path.Base(pkg)))
		if err != nil {
			return nil, err
		}

		versions["stdlib"] = strings.TrimPrefix(info.GoVersion, "go")
		for _, module := range info.Deps {
			switch {
			case module.Replace == nil:
				versions[module.Path] = module.Version
			case module.Path == protoModule, module.Path == clientModule:
				// The replacement is a directory of this commit.
				versions[module.Path] = r.version.tag()
			default:
				versions[module.Replace.Path] = module.Replace.Version
			}
		}
	}

	var components []cyclonedx.Component
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		components = append(components, library("golang", name, versions[name]))
	}
	return components, nil
}

var uPlotVersion = regexp.MustCompile(`uPlot \(v([0-9.]+)\)`)

// embeddedUPlot describes the chart library of the console.
func (r *release) embeddedUPlot() (cyclonedx.Component, error) {
	file := filepath.Join(uPlotDir, "uPlot.iife.min.js")
	code, err := os.ReadFile(filepath.Join(r.src, file))
	if err != nil {
		return cyclonedx.Component{}, err
	}
	match := uPlotVersion.FindSubmatch(code)
	if match == nil {
		return cyclonedx.Component{}, fmt.Errorf("%s has no version; keep the comment in its first line", file)
	}
	return library("npm", "uplot", string(match[1])), nil
}

// library returns a component with a package URL (ECMA-427), by which scanners identify it.
func library(ecosystem, name, version string) cyclonedx.Component {
	packageURL := fmt.Sprintf("pkg:%s/%s@%s", ecosystem, name, url.QueryEscape(version))
	return cyclonedx.Component{
		BOMRef:     packageURL,
		Type:       cyclonedx.ComponentTypeLibrary,
		Name:       name,
		Version:    version,
		PackageURL: packageURL,
	}
}
