package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	reflection "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// Reads lines of the form "SERVICE METHOD JSON", and prints each response or error as a line of JSON. The messages come from
// server reflection, so no code has to be generated.
func queues(address string) {
	ctx := context.Background()
	connection := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	stream := must(reflection.NewServerReflectionClient(connection).ServerReflectionInfo(ctx))
	symbol := &reflection.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "d_engine.queues.Queues"}
	check(stream.Send(&reflection.ServerReflectionRequest{MessageRequest: symbol}))
	descriptor := new(descriptorpb.FileDescriptorProto)
	check(proto.Unmarshal(must(stream.Recv()).GetFileDescriptorResponse().FileDescriptorProto[0], descriptor))
	services := must(protodesc.NewFile(descriptor, nil)).Services()

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.SplitN(lines.Text(), " ", 3)
		service := services.ByName(protoreflect.Name(words[0]))
		method := service.Methods().ByName(protoreflect.Name(words[1]))
		request, response := dynamicpb.NewMessage(method.Input()), dynamicpb.NewMessage(method.Output())
		check(protojson.Unmarshal([]byte(words[2]), request))
		if err := connection.Invoke(ctx, fmt.Sprintf("/%s/%s", service.FullName(), method.Name()), request, response); err != nil {
			fmt.Printf("{\"code\":%q,\"error\":%q}\n", status.Code(err), status.Convert(err).Message())
		} else {
			fmt.Println(string(must(protojson.Marshal(response))))
		}
	}
}
