package kubeapi

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/klog/v2"
)

// source lists and watches a resource for the reflector.
type source[T any] struct {
	client   *Client
	resource Resource[T]
	guard    Guard
}

// item is an object as the reflector needs it.
type item[T any] struct {
	value *T
	meta  *Meta
}

func (s *source[T]) item(value *T) *item[T] {
	m := s.resource.meta(value)
	delete(m.Annotations, "kubectl.kubernetes.io/last-applied-configuration") // a second copy of the object
	if len(m.Annotations) == 0 {
		m.Annotations = nil
	}
	return &item[T]{value, m}
}

func (x *item[T]) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }
func (x *item[T]) DeepCopyObject() runtime.Object   { return x } // nothing changes it

func (x *item[T]) GetObjectMeta() metav1.Object {
	return &metav1.ObjectMeta{Name: x.meta.Name, Namespace: x.meta.Namespace, ResourceVersion: x.meta.ResourceVersion}
}

// itemList is a list as the reflector needs it.
type itemList struct {
	metav1.TypeMeta
	metav1.ListMeta
	Items []runtime.Object
}

func (l *itemList) DeepCopyObject() runtime.Object { return l }

// page is a part of a list.
type page[T any] struct {
	Metadata struct{ ResourceVersion, Continue string }
	Items    []*T
}

func (s *source[T]) url(query url.Values) string {
	if s.resource.Fields != "" {
		query.Set("fieldSelector", s.resource.Fields)
	}
	return s.resource.path(s.resource.Namespace) + "?" + query.Encode()
}

// ListWithContext returns the whole list. It ignores the reflector's resource version, which would accept an old list
// from an API server's cache.
func (s *source[T]) ListWithContext(ctx context.Context, _ metav1.ListOptions) (runtime.Object, error) {
	check := func(uint64) error { return nil }
	if s.guard != nil {
		var err error
		if check, err = s.guard(ctx); err != nil {
			return nil, err
		}
	}
	list := new(itemList)
	for query := (url.Values{"limit": {"500"}}); ; {
		p, err := get[page[T]](ctx, s.client, s.url(query))
		if err != nil {
			return nil, err
		}
		for _, value := range p.Items {
			if value != nil {
				list.Items = append(list.Items, s.item(value))
			}
		}
		list.ResourceVersion = p.Metadata.ResourceVersion
		if p.Metadata.Continue == "" {
			break
		}
		query.Set("continue", p.Metadata.Continue)
	}
	version, err := parseVersion(list.ResourceVersion)
	if err != nil {
		return nil, err
	}
	return list, check(version)
}

// WatchWithContext begins a watch.
func (s *source[T]) WatchWithContext(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	query := url.Values{"watch": {"true"}, "allowWatchBookmarks": {"true"}, "resourceVersion": {o.ResourceVersion}}
	if o.TimeoutSeconds != nil {
		query.Set("timeoutSeconds", strconv.FormatInt(*o.TimeoutSeconds, 10))
	}
	body, err := s.client.do(ctx, http.MethodGet, s.url(query), nil)
	if err != nil {
		// Only its text: the reflector would retry a refused connection without a word, and resume after a restore.
		return nil, fmt.Errorf("failed to watch %s: %s", s.resource.plural, err.Error())
	}
	reporter := apierrors.NewClientErrorReporter(http.StatusInternalServerError, http.MethodGet, "ClientWatchDecoding")
	return watch.NewStreamWatcherWithLogger(klog.FromContext(ctx), &events[T]{s, body, json.NewDecoder(body)}, reporter), nil
}

// List and Watch complete cache.ListerWatcher. The reflector calls the methods with a context.
func (s *source[T]) List(o metav1.ListOptions) (runtime.Object, error) {
	return s.ListWithContext(context.Background(), o)
}

func (s *source[T]) Watch(o metav1.ListOptions) (watch.Interface, error) {
	return s.WatchWithContext(context.Background(), o)
}

// IsWatchListSemanticsUnSupported keeps the reflector from streaming a list, which would bypass the guard.
func (s *source[T]) IsWatchListSemanticsUnSupported() bool { return true }

// events implements watch.Decoder.
type events[T any] struct {
	source *source[T]
	body   io.Closer
	stream *json.Decoder
}

func (e *events[T]) Decode() (watch.EventType, runtime.Object, error) {
	var event struct {
		Type   watch.EventType
		Object json.RawMessage
	}
	if err := e.stream.Decode(&event); err != nil {
		return "", nil, err
	}
	if event.Type == watch.Error {
		status := new(metav1.Status)
		return event.Type, status, json.Unmarshal(event.Object, status)
	}
	value := new(T)
	if err := json.Unmarshal(event.Object, value); err != nil {
		return "", nil, err
	}
	return event.Type, e.source.item(value), nil
}

func (e *events[T]) Close() { _ = e.body.Close() }
