#!/usr/bin/env escript
%% eetcd, the client of RabbitMQ. It reads HTTP/2 itself. See ../README.md.
-mode(compile).

-define(PATIENCE_MS, 20000).

main([Address | Login]) ->
    {ok, _} = application:ensure_all_started(eetcd),
    Options = case Login of
        [] -> [];
        [Name, Password] -> [{name, Name}, {password, Password}]
    end,
    {ok, _} = eetcd:open(etcd, [Address], Options),
    {ok, #{'ID' := Lease}} = eetcd_lease:grant(etcd, 600),
    Steps = [
        {burst, fun burst/0},
        {past, fun past/0},
        {shared, fun shared/0},
        {campaign, fun() -> campaign(Lease) end},
        {observe, fun observe/0},
        {revoke, fun() -> error_text(eetcd_lease:revoke(etcd, 1)) end},
        {lock, fun() -> error_text(eetcd_lock:lock(etcd, <<"/erlang/lock">>, 1)) end}
    ],
    [io:format("~s ~0p~n", [Name, alone(Step)]) || {Name, Step} <- Steps].

%% Runs a step in a process of its own, so that it gets no messages of the others.
alone(Step) ->
    {_, Monitor} = spawn_monitor(fun() -> exit(Step()) end),
    receive {'DOWN', Monitor, process, _, Result} -> Result end.

prefix(Prefix) ->
    eetcd_watch:with_prefix(eetcd_watch:with_key(eetcd_watch:new(), Prefix)).

%% Returns the number of events, when it has reached the expected one or no more arrive.
count_events(_, Expected, Count) when Count >= Expected ->
    Count;
count_events(Stream, Expected, Count) ->
    receive
        Message ->
            case eetcd_watch:watch_stream(Stream, Message) of
                {ok, Next, #{events := Events}} -> count_events(Next, Expected, Count + length(Events));
                {more, Next} -> count_events(Next, Expected, Count)
            end
    after ?PATIENCE_MS -> Count
    end.

burst() ->
    {ok, Stream, _} = eetcd_watch:watch(etcd, prefix("/erlang/burst/")),
    [spawn(eetcd_kv, put, [etcd, "/erlang/burst/" ++ integer_to_list(N), "1"]) || N <- lists:seq(1, 100)],
    count_events(Stream, 100, 0).

past() ->
    {ok, #{header := #{revision := Revision}}} = eetcd_kv:put(etcd, "/erlang/past/a", "1"),
    {ok, Stream, _} = eetcd_watch:watch(etcd, eetcd_watch:with_start_revision(prefix("/erlang/past/"), Revision)),
    count_events(Stream, 1, 0).

shared() ->
    {ok, First, _} = eetcd_watch:watch(etcd, prefix("/erlang/shared/")),
    {ok, Stream, _} = eetcd_watch:watch(etcd, prefix("/erlang/shared/"), First),
    {ok, _} = eetcd_kv:put(etcd, "/erlang/shared/a", "1"),
    count_events(Stream, 2, 0).

campaign(Lease) ->
    {ok, Campaign} = eetcd_election:campaign_request(etcd, <<"/erlang/election">>, Lease, <<"me">>),
    receive
        Message ->
            case eetcd_election:campaign_response(Campaign, Message) of
                {ok, #{campaign := #{lease := Lease}}} -> won;
                Other -> Other
            end
    end.

observe() ->
    {ok, #{leader := Leader}} = eetcd_election:observe(etcd, <<"/erlang/vacant">>, 300),
    Leader.

error_text({error, {grpc_error, #{'grpc-message' := Text}}}) ->
    binary_to_list(Text).
