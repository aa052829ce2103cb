package storage

import (
	"context"
	"errors"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/apis/example"
	"k8s.io/apiserver/pkg/apis/example/install"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/cacher"
	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/utils/clock"
)

// The tests expect this prefix on stored values.
const valuePrefix = "test!"

var pods = schema.GroupResource{Resource: "pods"}

func newPod() runtime.Object     { return &example.Pod{} }
func newPodList() runtime.Object { return &example.PodList{} }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// switchable lets a test replace the transformer of a store, whose fields are private.
type switchable struct {
	current atomic.Pointer[value.Transformer]
}

func (s *switchable) use(next value.Transformer) (undo func()) {
	previous := s.current.Swap(&next)
	return func() { s.current.Store(previous) }
}

func (s *switchable) TransformFromStorage(ctx context.Context, data []byte, key value.Context) ([]byte, bool, error) {
	return (*s.current.Load()).TransformFromStorage(ctx, data, key)
}

func (s *switchable) TransformToStorage(ctx context.Context, data []byte, key value.Context) ([]byte, error) {
	return (*s.current.Load()).TransformToStorage(ctx, data, key)
}

type unreadable struct{ value.Transformer }

func (unreadable) TransformFromStorage(context.Context, []byte, value.Context) ([]byte, bool, error) {
	return nil, false, errors.New("the value is damaged")
}

// store is the API server's own storage layer, with the hooks that the tests ask for.
type store struct {
	storage.Interface
	client      *kubernetes.Client
	lists       *suite.KubernetesRecorder
	codec       runtime.Codec
	prefixer    *suite.PrefixTransformer
	transformer switchable
	// The version of the key that the API servers use to agree on compactions.
	compactions int64
}

// open connects to the server at STORE_URL, which must be empty.
func open(t *testing.T) *store {
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{os.Getenv("STORE_URL")}})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), wait.ForeverTestTimeout)
	defer cancel()
	first, err := client.KV.Get(ctx, "any")
	must(t, err)
	if first.Header.Revision != 1 {
		t.Fatalf("each test needs a new server, but this one has revision %d", first.Header.Revision)
	}

	scheme := runtime.NewScheme()
	install.Install(scheme)
	s := &store{
		client:   client,
		lists:    suite.NewKubernetesRecorder(client.Kubernetes),
		codec:    serializer.NewCodecFactory(scheme).LegacyCodec(examplev1.SchemeGroupVersion),
		prefixer: suite.NewPrefixTransformer([]byte(valuePrefix), false),
	}
	client.Kubernetes = s.lists
	s.transformer.use(s.prefixer)

	// With the interval 0, the compactor only observes compactions.
	compactor := etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	// The default would add a minute to each TTL, which is longer than the tests wait.
	leases := etcd3.NewDefaultLeaseManagerConfig()
	leases.ReuseDurationSeconds = 1
	versioner := storage.APIObjectVersioner{}
	decoder := etcd3.NewDefaultDecoder(s.codec, versioner)
	inner := etcd3.New(client, compactor, s.codec, newPod, newPodList, "", "/pods", pods, &s.transformer, leases, decoder, versioner)
	t.Cleanup(inner.Close)
	s.Interface = inner
	return s
}

// cached returns the store behind a watch cache.
func (s *store) cached(t *testing.T) storage.Interface {
	cache, err := cacher.NewCacherFromConfig(cacher.Config{
		Storage:             s,
		Versioner:           s.Versioner(),
		GroupResource:       pods,
		EventsHistoryWindow: cacher.DefaultEventFreshDuration,
		ResourcePrefix:      "/pods",
		KeyFunc:             func(pod runtime.Object) (string, error) { return storage.NamespaceKeyFunc("/pods", pod) },
		GetAttrsFunc:        storage.DefaultNamespaceScopedAttr,
		NewFunc:             newPod,
		NewListFunc:         newPodList,
		Codec:               s.codec,
	})
	must(t, err)
	t.Cleanup(cache.Stop)
	must(t, cache.Wait(t.Context()))
	delegator := cacher.NewCacheDelegator(cache, s)
	t.Cleanup(delegator.Stop)
	return delegator
}

func (s *store) UpdatePrefixTransformer(modify suite.PrefixTransformerModifier) func() {
	return s.transformer.use(modify(suite.NewPrefixTransformer([]byte(valuePrefix), false)))
}

func (s *store) CorruptTransformer() func() {
	return s.transformer.use(etcd3.WithCorruptObjErrorHandlingTransformer(unreadable{s.prefixer}))
}

func (s *store) increaseRevision(ctx context.Context, t *testing.T) {
	_, err := s.client.KV.Put(ctx, "unrelated", "")
	must(t, err)
}

// compact returns when the store's own watch has reported the compaction.
func (s *store) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	revision, err := strconv.ParseInt(resourceVersion, 10, 64)
	must(t, err)
	s.compactions, _, _, err = etcd3.Compact(ctx, s.client.Client, s.compactions, revision)
	must(t, err)
	observed := func(context.Context) (bool, error) { return s.CompactRevision() == revision, nil }
	must(t, wait.PollUntilContextTimeout(ctx, 20*time.Millisecond, wait.ForeverTestTimeout, true, observed))
}

// expectStored checks that the server has a Pod at the key, without a resource version in the value.
func (s *store) expectStored(ctx context.Context, t *testing.T, key string) {
	stored, err := s.client.Kubernetes.Get(ctx, key, kubernetes.GetOptions{})
	must(t, err)
	if stored.KV == nil {
		t.Fatalf("%s does not exist", key)
	}
	var pod example.Pod
	must(t, runtime.DecodeInto(s.codec, stored.KV.Value[len(valuePrefix):], &pod))
	if pod.Name == "" || pod.ResourceVersion != "" {
		t.Errorf("%s contains %+v", key, pod.ObjectMeta)
	}
}

// expectReads checks how many objects a list has read. A server that ignores a limit or a start key makes it read others.
func (s *store) expectReads(t *testing.T, _, objects uint64) {
	if reads := s.prefixer.GetReadsAndReset(); reads != objects {
		t.Errorf("the list has read %d objects, not %d", reads, objects)
	}
}

func (s *store) keys(ctx context.Context) ([]string, error) {
	listed, err := s.client.KV.Get(ctx, "/pods/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	var keys []string
	for _, kv := range listed.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys, nil
}
