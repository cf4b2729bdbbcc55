package main

import (
	"errors"
	"fmt"
	"slices"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/json"
	"sigs.k8s.io/yaml"
)

// objects holds the objects of one release.
type objects struct {
	Secrets         []core.Secret
	Services        []core.Service
	NetworkPolicies []networking.NetworkPolicy
	Budgets         []policy.PodDisruptionBudget
	StatefulSets    []apps.StatefulSet
	PodMonitors     []monitoring.PodMonitor
	PrometheusRules []monitoring.PrometheusRule
}

// add decodes one YAML document.
func (o *objects) add(document []byte) error {
	var head meta.TypeMeta
	if err := yaml.Unmarshal(document, &head); err != nil {
		return err
	}
	kind := head.APIVersion + " " + head.Kind
	switch kind {
	case "v1 Secret":
		return appendDecoded(&o.Secrets, document)
	case "v1 Service":
		return appendDecoded(&o.Services, document)
	case "networking.k8s.io/v1 NetworkPolicy":
		return appendDecoded(&o.NetworkPolicies, document)
	case "policy/v1 PodDisruptionBudget":
		return appendDecoded(&o.Budgets, document)
	case "apps/v1 StatefulSet":
		return appendDecoded(&o.StatefulSets, document)
	case "monitoring.coreos.com/v1 PodMonitor":
		return appendDecoded(&o.PodMonitors, document)
	case "monitoring.coreos.com/v1 PrometheusRule":
		return appendDecoded(&o.PrometheusRules, document)
	}
	return fmt.Errorf("unknown object %q", kind)
}

// appendDecoded decodes as strictly as the API server does. yaml.UnmarshalStrict would ignore the
// case of field names, and accept a number in place of a string.
func appendDecoded[T any](list *[]T, document []byte) error {
	encoded, err := yaml.YAMLToJSONStrict(document)
	if err != nil {
		return err
	}
	var object T
	violations, err := json.UnmarshalStrict(encoded, &object)
	if err != nil {
		return err
	}
	*list = append(*list, object)
	return errors.Join(violations...)
}

// check reports references between the objects that lead nowhere, or to the wrong pods.
func (o *objects) check() error {
	if len(o.StatefulSets) != 1 {
		return fmt.Errorf("there are %d StatefulSets, want one", len(o.StatefulSets))
	}
	set := o.StatefulSets[0].Spec
	errs := []error{o.checkPorts(), checkPod(set.Template.Spec, set.VolumeClaimTemplates)}

	isGoverning := func(s core.Service) bool { return s.Name == set.ServiceName }
	if !slices.ContainsFunc(o.Services, isGoverning) {
		errs = append(errs, fmt.Errorf("there is no Service %q", set.ServiceName))
	}
	for owner, selector := range o.nodeSelectors() {
		if !selector.Matches(labels.Set(set.Template.Labels)) {
			errs = append(errs, fmt.Errorf("%s does not select the nodes", owner))
		}
	}
	return errors.Join(errs...)
}

// nodeSelectors returns the selectors that must match exactly the nodes, by kind and name of the
// object that has them.
func (o *objects) nodeSelectors() map[string]labels.Selector {
	selectors := map[string]labels.Selector{}
	for _, s := range o.StatefulSets {
		selectors["StatefulSet "+s.Name] = labels.SelectorFromSet(s.Spec.Selector.MatchLabels)
	}
	for _, s := range o.Services {
		selectors["Service "+s.Name] = labels.SelectorFromSet(s.Spec.Selector)
	}
	for _, p := range o.NetworkPolicies {
		selectors["NetworkPolicy "+p.Name] = labels.SelectorFromSet(p.Spec.PodSelector.MatchLabels)
	}
	for _, b := range o.Budgets {
		selectors["PodDisruptionBudget "+b.Name] = labels.SelectorFromSet(b.Spec.Selector.MatchLabels)
	}
	for _, m := range o.PodMonitors {
		selectors["PodMonitor "+m.Name] = labels.SelectorFromSet(m.Spec.Selector.MatchLabels)
	}
	return selectors
}

// checkPorts reports names of ports that the nodes do not have.
func (o *objects) checkPorts() error {
	container := o.StatefulSets[0].Spec.Template.Spec.Containers[0]
	var used []string
	for _, probe := range []*core.Probe{container.StartupProbe, container.LivenessProbe, container.ReadinessProbe} {
		if probe == nil || probe.HTTPGet == nil {
			return errors.New("the nodes lack an HTTP probe")
		}
		used = append(used, probe.HTTPGet.Port.StrVal)
	}
	for _, service := range o.Services {
		for _, port := range service.Spec.Ports {
			if port.TargetPort.StrVal != "" {
				used = append(used, port.TargetPort.StrVal)
			}
		}
	}
	for _, monitor := range o.PodMonitors {
		for _, endpoint := range monitor.Spec.PodMetricsEndpoints {
			used = append(used, *endpoint.Port)
		}
	}

	for _, name := range used {
		if !slices.ContainsFunc(container.Ports, func(p core.ContainerPort) bool { return p.Name == name }) {
			return fmt.Errorf("the nodes have no port %q", name)
		}
	}
	return nil
}

// checkPod reports mounts without a volume, and variables that are set twice.
func checkPod(pod core.PodSpec, claims []core.PersistentVolumeClaim) error {
	volumes := map[string]bool{}
	for _, volume := range pod.Volumes {
		volumes[volume.Name] = true
	}
	for _, claim := range claims {
		volumes[claim.Name] = true
	}

	for _, container := range pod.Containers {
		for _, mount := range container.VolumeMounts {
			if !volumes[mount.Name] {
				return fmt.Errorf("container %s: there is no volume %q", container.Name, mount.Name)
			}
		}
		variables := map[string]bool{}
		for _, variable := range container.Env {
			if variables[variable.Name] {
				return fmt.Errorf("container %s sets %s twice", container.Name, variable.Name)
			}
			variables[variable.Name] = true
		}
	}
	return nil
}
