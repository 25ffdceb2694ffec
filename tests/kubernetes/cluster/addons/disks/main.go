package main

import (
	"context"
	"flag"
	"log"
	"time"

	core "k8s.io/api/core/v1"
	storage "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

// The cluster's disks: provides volumes for the storage classes of the provisioner
// carillon.test/disk. Each volume is a directory of this machine, which all nodes share. The
// parameters of the class decide which nodes can use it:
//
//	reach: node (a local disk), zone, or any (a network disk)
//	sized: "true" gives the volume its own file system of the requested size
const (
	provisionerName = "carillon.test/disk"
	provisionedBy   = "pv.kubernetes.io/provisioned-by"
	selectedNode    = "volume.kubernetes.io/selected-node"

	// Interval of reconciliations without an event. They retry what has failed.
	resyncInterval = 5 * time.Second
)

// The caches and the client of this controller, and the directory of its volumes.
type controller struct {
	client  kubernetes.Interface
	claims  corelisters.PersistentVolumeClaimLister
	volumes corelisters.PersistentVolumeLister
	nodes   corelisters.NodeLister
	classes storagelisters.StorageClassLister
	root    string
}

func main() {
	kubeconfig := flag.String("kubeconfig", "", "kubeconfig file of the API server")
	root := flag.String("root", "", "the directory of all volumes")
	flag.Parse()
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	if err != nil {
		log.Fatal(err)
	}
	config.QPS, config.Burst = 200, 400
	client := kubernetes.NewForConfigOrDie(config)
	// One pending event is enough: each reconciliation checks all objects.
	changed := make(chan struct{}, 1)
	wake := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	on := cache.ResourceEventHandlerFuncs{
		AddFunc: wake, DeleteFunc: wake, UpdateFunc: func(_, now any) { wake(now) },
	}
	// The factory of informers would compile a package for each kind of Kubernetes.
	watch := func(api cache.Getter, resource string, kind runtime.Object) cache.Indexer {
		source := cache.NewListWatchFromClient(api, resource, core.NamespaceAll, fields.Everything())
		informer := cache.NewSharedIndexInformer(source, kind, 0, cache.Indexers{})
		if resource != "nodes" {
			informer.AddEventHandler(on)
		}
		go informer.RunWithContext(context.Background())
		cache.WaitForCacheSync(nil, informer.HasSynced)
		return informer.GetIndexer()
	}
	coreAPI, storageAPI := client.CoreV1().RESTClient(), client.StorageV1().RESTClient()
	seen := controller{
		client:  client,
		claims:  corelisters.NewPersistentVolumeClaimLister(watch(coreAPI, "persistentvolumeclaims", &core.PersistentVolumeClaim{})),
		volumes: corelisters.NewPersistentVolumeLister(watch(coreAPI, "persistentvolumes", &core.PersistentVolume{})),
		nodes:   corelisters.NewNodeLister(watch(coreAPI, "nodes", &core.Node{})),
		classes: storagelisters.NewStorageClassLister(watch(storageAPI, "storageclasses", &storage.StorageClass{})),
		root:    *root,
	}
	for {
		if err := seen.reconcile(context.Background()); err != nil {
			log.Print(err)
		}
		select {
		case <-changed:
		case <-time.After(resyncInterval):
		}
	}
}

// Creates, grows and deletes volumes as needed. Can be repeated.
func (c *controller) reconcile(ctx context.Context) error {
	volumes, err := c.volumes.List(labels.Everything())
	if err != nil {
		return err
	}
	for _, volume := range volumes {
		if released(volume) {
			report("delete", volume.Name, c.remove(ctx, volume))
		}
	}
	claims, err := c.claims.List(labels.Everything())
	if err != nil {
		return err
	}
	for _, claim := range claims {
		class := c.ours(claim)
		if class == nil || claim.DeletionTimestamp != nil {
			continue
		}
		if claim.Spec.VolumeName == "" {
			c.provide(ctx, class, claim)
		} else if claim.Status.Phase == core.ClaimBound {
			c.grow(ctx, class, claim)
		}
	}
	return nil
}

func (c *controller) ours(claim *core.PersistentVolumeClaim) *storage.StorageClass {
	if claim.Spec.StorageClassName == nil {
		return nil
	}
	class, err := c.classes.Get(*claim.Spec.StorageClassName)
	if err != nil || class.Provisioner != provisionerName {
		return nil
	}
	return class
}

func report(what, name string, err error) {
	if err != nil {
		log.Printf("%s %s: %v", what, name, err)
		return
	}
	log.Printf("%s %s", what, name)
}
