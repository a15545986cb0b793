// An etcd server at the version pinned in go.mod, used as the reference in differential tests. It
// accepts etcd's flags.
package main

import (
	"flag"
	"fmt"
	"log"
	"net/url"
	"os"
	"os/signal"
	"syscall"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/pkg/v3/flags"
	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	config := embed.NewConfig()
	known := flag.NewFlagSet("etcd", flag.ExitOnError)
	isVersionWanted := known.Bool("version", false, "")
	config.AddFlags(known)
	known.StringVar(&config.ClusterState, "initial-cluster-state", embed.ClusterStateFlagNew, "")
	known.Parse(os.Args[1:])
	if *isVersionWanted {
		fmt.Println("etcd Version:", version.Version)
		return
	}
	// embed.Config registers the URL flags, but leaves it to the caller to apply their values.
	for name, urls := range map[string]*[]url.URL{
		"listen-client-urls":          &config.ListenClientUrls,
		"advertise-client-urls":       &config.AdvertiseClientUrls,
		"listen-peer-urls":            &config.ListenPeerUrls,
		"initial-advertise-peer-urls": &config.AdvertisePeerUrls,
	} {
		*urls = flags.UniqueURLsFromFlag(known, name)
	}
	etcd, err := embed.StartEtcd(config)
	if err != nil {
		log.Fatal(err)
	}
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT)
	select {
	case <-stop:
		etcd.Close()
	case err := <-etcd.Err():
		log.Fatal(err)
	}
}
