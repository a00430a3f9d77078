package ingress

import (
	"cmp"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
)

// The controllers of nodenet's IngressClasses.
const (
	Controller        = "nodenet.io/ingress"
	PrivateController = "nodenet.io/private-ingress"
)

const (
	AnnotationClass        = "kubernetes.io/ingress.class" // of an Ingress; ingressClassName has replaced it
	AnnotationDefaultClass = "ingressclass.kubernetes.io/is-default-class"
)

func isPrivate(class *kubeapi.IngressClass) bool {
	return class != nil && class.Spec.Controller == PrivateController
}

func isServed(class *kubeapi.IngressClass) bool {
	return isPrivate(class) || class != nil && class.Spec.Controller == Controller
}

// ClassOf returns the class of an Ingress, or nil if it is not one of nodenet. In doubt, a private class counts.
func (w *Router) ClassOf(ing *kubeapi.Ingress) *kubeapi.IngressClass {
	name := cmp.Or(ing.Annotations[AnnotationClass], ing.Spec.IngressClassName)
	if name == "" {
		return w.ownDefaultClass()
	}
	class := w.Classes.Objects[name]
	if !isServed(class) {
		return nil
	}
	// Controllers disagree on whether the annotation or the field comes first.
	if other := w.Classes.Objects[ing.Spec.IngressClassName]; isPrivate(other) {
		return other
	}
	return class
}

// ownDefaultClass returns the class for Ingresses that name none, or nil.
func (w *Router) ownDefaultClass() (chosen *kubeapi.IngressClass) {
	for _, class := range w.Classes.Objects {
		switch {
		case !isServed(class) || class.Annotations[AnnotationDefaultClass] != "true":
		case chosen == nil, isPrivate(class) && !isPrivate(chosen):
			chosen = class
		case isPrivate(class) == isPrivate(chosen) && class.Name < chosen.Name:
			chosen = class
		}
	}
	return chosen
}

// settingsOf returns the settings of an Ingress in its class.
func settingsOf(ing *kubeapi.Ingress, class *kubeapi.IngressClass) *settings {
	public, listed := class.Annotations[annotationPublicEntryPoints]
	if !listed {
		public = defaultEntryPoints
	}
	s := &settings{namespace: ing.Namespace, private: isPrivate(class), publicEntryPoints: mirror.ListOf(public)}
	s.class = class.Name
	s.dialect = dialectOf(class)
	s.ofTraefik = s.dialect == ofTraefik
	s.read(ing.Annotations)
	return s
}
