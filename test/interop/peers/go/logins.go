package main

import (
	"context"
	"errors"
	"os"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// logins tests a server with auth enabled. auth-clients.interop.test.ts defines its users.
func logins(endpoint string) {
	connect := func(user, password string) (*clientv3.Client, error) {
		return clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 20 * time.Second, Username: user, Password: password})
	}
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	_, err := connect("app", "wrong")
	check(errors.Is(err, rpctypes.ErrAuthFailed), "a wrong password: %v", err)
	_, err = must(connect("", "")).Get(ctx, "app/k")
	check(errors.Is(err, rpctypes.ErrUserEmpty), "no user: %v", err)
	root, app := must(connect("root", "password of root")), must(connect("app", "password of app"))
	must(app.Put(ctx, "app/k", "1"))
	_, err = app.Get(ctx, "other")
	check(errors.Is(err, rpctypes.ErrPermissionDenied), "a foreign key: %v", err)

	// Changing the password invalidates the token, even if the new password is the same.
	must(root.UserChangePassword(ctx, "app", "password of app"))
	check(string(must(app.Get(ctx, "app/k")).Kvs[0].Value) == "1", "a read after the token has ended")
	must(root.UserChangePassword(ctx, "app", "password of app"))
	check(must(app.Put(ctx, "app/k", "2", clientv3.WithPrevKV())).PrevKv.Version == 1, "a write after the token has ended")

	first := concurrency.NewMutex(must(concurrency.NewSession(app)), "app/lock")
	session := must(concurrency.NewSession(app))
	second := concurrency.NewMutex(session, "app/lock")
	check(first.Lock(ctx) == nil, "the first lock")
	check(errors.Is(second.TryLock(ctx), concurrency.ErrLocked), "a lock that is held")
	time.AfterFunc(100*time.Millisecond, func() { check(first.Unlock(ctx) == nil, "unlock") })
	check(second.Lock(ctx) == nil, "the second lock")
	must(app.KeepAliveOnce(ctx, session.Lease()))
	err = concurrency.NewMutex(session, "other").Lock(ctx)
	check(errors.Is(err, rpctypes.ErrPermissionDenied), "a foreign lock: %v", err)

	watch := app.Watch(ctx, "news", clientv3.WithCreatedNotify())
	check((<-watch).Created, "the watch")
	must(root.Put(ctx, "news", "1"))
	check(len((<-watch).Events) == 1, "an event")
	must(root.UserRevokeRole(ctx, "app", "news"))
	if os.Getenv("IS_REAL_ETCD") == "" {
		must(root.Put(ctx, "news", "2"))
		for response := range watch {
			check(len(response.Events) == 0, "an event after the right was taken")
		}
		check(ctx.Err() == nil, "the watch did not end")
	}
	refused := <-app.Watch(ctx, "news")
	check(refused.Canceled && refused.Err() != nil, "a watch without the right: %v", refused)
}
