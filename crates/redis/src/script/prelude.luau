-- Completes the globals of scripts, and makes them read-only. Returns the function that runs libraries.
-- This file sees Luau's own globals, which no script can reach.

type Callable = (...any) -> ...any

local globals: any, caught: (any) -> any, register: Callable, begin_function: Callable = ...

globals._VERSION, globals.pairs, globals.ipairs = "Lua 5.1", pairs, ipairs
globals.math.huge, globals.math.pi, globals.math.mod = math.huge, math.pi, globals.math.fmod
globals.string.gfind = globals.string.gmatch

-- Lua 5.1 ignores a base.
local log: Callable = globals.math.log
function globals.math.log(value: number): number
    return log(value)
end

-- A sort can be stopped only while it calls a function that is written in Lua.
local sort: Callable = globals.table.sort
function globals.table.sort(list: { any }, order: Callable?): ()
    sort(list, function(left: any, right: any): any
        return if order then order(left, right) else left < right
    end)
end

-- Every way to catch an error passes it through `caught`, which stops the script if the error is a limit.
local function finish(handler: Callable, succeeded: boolean, ...: any): ...any
    if succeeded then
        return true, ...
    end
    return false, (handler(caught((...))))
end

local function text_of(problem: any): any
    return type(problem) == "table" and rawget(problem, "err") or problem
end

local function same(problem: any): any
    return problem
end

local function unprotect(succeeded: boolean, ...: any): ...any
    if not succeeded then
        error((...), 0)
    end
    return ...
end

function globals.pcall(...: any): ...any
    return finish(text_of, pcall(...))
end

function globals.xpcall(body: Callable, handler: Callable): ...any
    return finish(function(problem: any): any
        return select(2, finish(same, pcall(handler, problem)))
    end, pcall(body))
end

local function resume(...: any): ...any
    return finish(same, coroutine.resume(...))
end

globals.coroutine = {
    create = coroutine.create,
    resume = resume,
    running = coroutine.running,
    status = coroutine.status,
    yield = coroutine.yield,
    wrap = function(body: Callable): Callable
        local routine: thread = coroutine.create(body)
        return function(...: any): ...any
            return unprotect(resume(routine, ...))
        end
    end,
}

local redis: any = globals.redis
globals.server = redis
redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3

local WRONG_ARGUMENTS: string = "ERR wrong number or type of arguments"

function redis.status_reply(text: any): { [string]: string }
    return if type(text) == "string" then { ok = text } else { err = WRONG_ARGUMENTS }
end

function redis.error_reply(text: any): { [string]: string }
    if type(text) ~= "string" then
        return { err = WRONG_ARGUMENTS }
    end
    text = if string.sub(text, 1, 1) == "-" then string.sub(text, 2) else text
    return { err = if string.find(text, " ", 1, true) then text else "ERR " .. text }
end

-- Asks for the replication of effects, which is the only kind.
function redis.replicate_commands(): boolean
    return true
end

function redis.set_repl(targets: number): ()
    if targets ~= redis.REPL_ALL then
        error({ err = "ERR Ringfort replicates every write, so redis.set_repl accepts only REPL_ALL." })
    end
end

function redis.acl_check_cmd(): ()
    error({ err = "ERR Ringfort does not support redis.acl_check_cmd: use redis.pcall, and look for NOPERM." })
end

-- The callback of the wanted function, from its registration until the top level of its library has ended.
local chosen: any = nil

function redis.register_function(...: any): ()
    if register(...) then
        local first: any, second: any = ...
        chosen = second or rawget(first, "callback")
    end
end

local strings: any = getmetatable("")
strings.__index = globals.string
table.freeze(strings)

setmetatable(globals, table.freeze({
    __index = function(_: any, name: any): ()
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
    __newindex = function(): ()
        error("Attempt to modify a readonly table", 2)
    end,
}))

for _, value in pairs(globals) do
    if type(value) == "table" and not table.isfrozen(value) then
        table.freeze(value)
    end
end

return function(library: Callable, keys: { string }, arguments: { string }): any
    library()
    local callback: any = chosen
    chosen = nil
    return if begin_function() then callback(keys, arguments) else nil
end
