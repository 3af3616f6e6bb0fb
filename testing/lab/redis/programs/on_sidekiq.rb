# The application for Sidekiq. `__init__.py` describes its arguments and variables.

require "sidekiq"
require "sidekiq/api"

CONCURRENCY = 10
HOST = "127.0.0.1"

sentinels = ENV.fetch("SENTINEL_PORTS").split.map { |port| {host: HOST, port: Integer(port)} }
redis = {url: "redis://#{HOST}:#{ENV.fetch("REDIS_PORT")}/0", network_timeout: 35, pool_timeout: 35}
redis.update(url: "redis://primary/0", sentinels: sentinels) if sentinels.any?
Sidekiq.configure_client { |config| config.redis = redis.merge(size: CONCURRENCY) }
Sidekiq.configure_server { |config| config.redis = redis }
Sidekiq.logger.level = Logger::WARN

#: (String, Integer) -> void
def record(name, number)
  File.write(File.join(ENV.fetch("LEDGER"), name), "#{number}\n", mode: "a")
end

class Job
  include Sidekiq::Job

  #: (Integer) -> void
  def perform(number) = record("done", number)
end

#: (Integer) -> void
def enqueue(number)
  Job.perform_async(number)
  record("accepted", number)
rescue => error
  warn error.inspect
  record("failed", number)
  sleep 0.5
end

case ARGV
in ["work"]
  exec "sidekiq", "--require", File.expand_path(__FILE__), "--concurrency", CONCURRENCY.to_s
in ["produce"]
  numbers = SizedQueue.new(CONCURRENCY)
  CONCURRENCY.times { Thread.new { loop { enqueue(numbers.pop) } } }
  $stdin.each_line { |line| numbers << Integer(line) }
in ["empty", count]
  Job.perform_bulk(Array.new(Integer(count)) { |number| [number] })
  raise "jobs are missing" unless Sidekiq::Queue.new.size == Integer(count)
  Sidekiq::Queue.new.clear
  raise "jobs are left" unless Sidekiq::Queue.new.size.zero?
in _ if Sidekiq.server?
  # The worker has loaded this file.
end
