package charttest

import "encoding/json"

// Objects are the rendered objects by "Kind/name".
type Objects map[string]Object

// Object has the fields of all kinds that the tests read.
type Object struct {
	JSON     json.RawMessage `json:"-"`
	Kind     string
	Metadata Metadata
	Data     map[string][]byte
	Spec     struct {
		ServiceName              string
		PodManagementPolicy      string
		Template                 Pod
		VolumeClaimTemplates     []struct{ Metadata Metadata }
		JobTemplate              struct{ Spec struct{ Template Pod } }
		ClusterIP                string
		PublishNotReadyAddresses bool
		Selector, PodSelector    json.RawMessage
		Ingress                  []struct{ Ports []struct{ Port int } }
	}
}

// Metadata is an object's name and labels.
type Metadata struct {
	Name   string
	Labels map[string]string
}

// Pod is a pod template.
type Pod struct {
	Metadata Metadata
	Spec     struct {
		EnableServiceLinks            *bool
		TerminationGracePeriodSeconds int
		SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup int }
		InitContainers, Containers    []Container
		Volumes                       []Volume
	}
}

// Volume is a pod's volume. One of its sources is set.
type Volume struct {
	Name                  string
	EmptyDir              *struct{}
	HostPath              *struct{ Path string }
	PersistentVolumeClaim *struct{ ClaimName string }
	Secret                *struct {
		SecretName  string
		DefaultMode uint32
		Items       []struct{ Key, Path string }
	}
}

// Container is a container of a pod.
type Container struct {
	Name, Image string
	Args        []string
	Env         []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	Ports        []Port
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	SecurityContext                             struct{ ReadOnlyRootFilesystem bool }
	StartupProbe, LivenessProbe, ReadinessProbe Probe
}

// Port is a container's port.
type Port struct {
	Name          string
	ContainerPort int
}

// Probe is an HTTP probe of a named port.
type Probe struct {
	HTTPGet struct{ Path, Port, Scheme string }
}
